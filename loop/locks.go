package loop

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
	"ticketing.example/shard"
)

// Lock is a held key as operators see it.
type Lock struct {
	Key          []byte // valid during the call that gives it
	Token        uint64
	Owner        uint64
	Connection   uint32    // the holder's number, for Server.Connection; 0: not known
	Granted      time.Time // zero: held by an unknown client, in the pause after a crash
	Ends         time.Time
	Waiters      int
	WaitingSince time.Time // the first of the queue; zero if there is none
	GaveUp       time.Time // without a queue: when a client last gave up; zero: none has

	Name     string   // that the holder gave itself
	Set      []string // all keys, if the key belongs to a set
	Limit    int      // of a shared key, where codec.LimitShared stands for readers; else 0
	Holders  int      // of a shared key; else 0
	Kept     bool     // the holder has finished, and lets the lease run out
	Reserved bool     // by a set that waits for another key: there is no token, and the times are those of its wait
}

// Waiting is an attempt in a queue as operators see it.
type Waiting struct {
	Owner      uint64
	Connection uint32
	Since      time.Time
	Ends       time.Time
	Name       string
	Limit      int // above 1 for a shared hold
}

// Locks calls f for every held key, once for each holder, on the goroutine of the caller. Each loop is asked for
// one piece at a time and serves requests between the pieces.
func (srv *Server) Locks(ctx context.Context, f func(*Lock)) error {
	var piece []shard.Hold
	var keys []byte
	for _, l := range srv.loops {
		for from, begun := uint32(0), false; !begun || from != 0; begun = true {
			piece, keys = piece[:0], keys[:0]
			err := srv.runOnLeader(ctx, l, func() {
				from = l.shard.List(l.now, from, shard.ListPiece, func(h *shard.Hold) {
					at := len(keys)
					keys = append(keys, h.Key...)
					piece = append(piece, *h)
					piece[len(piece)-1].Key = keys[at:len(keys):len(keys)]
					piece[len(piece)-1].Set = bytes.Clone(h.Set)
				})
			})
			if err != nil {
				return err
			}
			for i := range piece {
				one := srv.lockOf(&piece[i])
				f(&one)
			}
		}
	}
	return nil
}

// Lock returns a held key and the first of its waiters, up to a number of them.
func (srv *Server) Lock(ctx context.Context, key string, waiters int) (lock Lock, queue []Waiting, held bool, err error) {
	dst, hash := srv.shardOf([]byte(key))
	l := srv.loops[dst]
	var seen struct {
		hold  shard.Hold
		held  bool
		queue []Waiting
	}
	if err := srv.runOnLeader(ctx, l, func() {
		seen.hold, seen.held = l.shard.Look(l.now, []byte(key), hash, waiters, func(w *shard.Waiting) {
			seen.queue = append(seen.queue, Waiting{w.Owner, w.Connection, srv.at(w.Since), srv.at(w.Deadline), w.Name, w.Limit})
		})
		seen.hold.Set = bytes.Clone(seen.hold.Set)
	}); err != nil || !seen.held {
		return Lock{}, nil, false, err
	}
	seen.hold.Key = []byte(key)
	return srv.lockOf(&seen.hold), seen.queue, true, nil
}

// Holders returns the oldest holders of a key, up to a number of them.
func (srv *Server) Holders(ctx context.Context, key string, most int) ([]Lock, error) {
	dst, hash := srv.shardOf([]byte(key))
	l := srv.loops[dst]
	var holds []shard.Hold
	if err := srv.runOnLeader(ctx, l, func() {
		l.shard.Holders(l.now, []byte(key), hash, most, func(h *shard.Hold) {
			h.Key, h.Set = bytes.Clone(h.Key), bytes.Clone(h.Set)
			holds = append(holds, *h)
		})
	}); err != nil {
		return nil, err
	}
	locks := make([]Lock, len(holds))
	for i := range holds {
		locks[i] = srv.lockOf(&holds[i])
	}
	return locks, nil
}

func (srv *Server) lockOf(h *shard.Hold) Lock {
	lock := Lock{
		Key: h.Key, Token: h.Token, Owner: h.Owner, Connection: srv.connections.current(h.Connection, h.Client),
		Granted: srv.at(h.Granted), Ends: srv.at(h.Deadline),
		Waiters: h.Waiters, WaitingSince: srv.at(h.WaitingSince), GaveUp: srv.at(h.GaveUp),
		Name: h.Client.Name(), Limit: h.Limit, Holders: h.Holders, Kept: h.Kept, Reserved: h.Reserved,
	}
	if h.Set != nil {
		lock.Set = strings.Split(string(h.Set), " ")
	}
	return lock
}

// runOnLeader is runOn, but fails if this node does not lead: only the leader knows the locks.
func (srv *Server) runOnLeader(ctx context.Context, l *loop, f func()) error {
	leads := make(chan bool, 1)
	err := srv.runOn(ctx, l, func() {
		leads <- l.member.leads()
		if l.member.leads() {
			f()
		}
	})
	if err == nil && !<-leads {
		return replica.ErrNotLeader
	}
	return err
}

// runOn has l run f and returns when it has. After an error f may still run; then nothing
// that it writes to may be read.
func (srv *Server) runOn(ctx context.Context, l *loop, f func()) error {
	done := make(chan struct{})
	if !l.do(func() {
		defer close(done)
		f()
	}) {
		return ErrStopped
	}
	select {
	case <-done:
		return nil
	case <-srv.stopped:
		return ErrStopped
	case <-ctx.Done():
		return ctx.Err()
	}
}

// operatorReleases are the releases that operators have asked for and that are not answered.
type operatorReleases struct {
	mu      sync.Mutex
	last    uint64
	waiting map[uint64]chan shard.Outcome
}

// Free releases a key for an operator, with all other keys of its set, if the token holds it. It reports false when the
// token does not; then nothing has changed. The next waiter gets the key. In a cluster it
// returns when the log has committed the release. After the error of ctx, and after
// ErrUnknown, the release may still happen, or have happened.
func (srv *Server) Free(ctx context.Context, key string, token uint64) (freed bool, err error) {
	lock, _, _, err := srv.Lock(ctx, key, 0)
	if err != nil || !codec.CheckKey(key) {
		return false, err
	}
	if lock.Set != nil {
		key = codec.JoinKeys(lock.Set...)
	}
	if err := srv.keeper.allowGrants(); err != nil {
		return false, err
	}
	number, answer := srv.operatorReleases.begin()
	defer srv.operatorReleases.end(number)
	m := message{task: operatorRelease, Command: codec.Command{ID: number, Token: token}}
	l := srv.loops[srv.address(&m, []byte(key))]
	m.session.Loop = uint16(l.idx)
	if !l.do(func() { l.serve(&m) }) {
		return false, ErrStopped
	}
	select {
	case outcome := <-answer:
		switch outcome {
		case shard.Undone:
			return false, replica.ErrNotLeader
		case shard.MaybeDone:
			return false, ErrUnknown
		}
		if outcome == shard.Released && srv.keeper != nil && srv.runOn(ctx, l, func() {}) == nil {
			_ = srv.keeper.write() // or a crash would bring a stored hold back; the keeper's own attempt logs a failure
		}
		return outcome == shard.Released, nil
	case <-srv.stopped:
		return false, ErrUnknown
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// ErrUnknown says that a change was begun, and that its outcome is not known.
var ErrUnknown = errors.New("this node lost leadership, and the change may have been made")

func (f *operatorReleases) begin() (number uint64, answer <-chan shard.Outcome) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.waiting == nil {
		f.waiting = make(map[uint64]chan shard.Outcome)
	}
	f.last++
	c := make(chan shard.Outcome, 1)
	f.waiting[f.last] = c
	return f.last, c
}

func (f *operatorReleases) end(number uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.waiting, number)
}

// answer gives the outcome to its operator, if that one still waits.
func (f *operatorReleases) answer(m *message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c := f.waiting[m.ID]; c != nil {
		c <- m.outcome
	}
}
