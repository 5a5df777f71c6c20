package conform

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

const (
	logLeaving = "fails for all keys" // part of the warning of a worker that leaves its group
	idleName   = "idle"               // the holder name of the members of addIdleMembers

	// restTimeout bounds the wait for a group to come to rest. That takes 5 s on an idle machine, plus a short lease.
	restTimeout = 3 * defaultTimeout
)

// shards is the list of most cases, and shardsGroup its group's key.
var shards = []string{"s/0", "s/1", "s/2", "s/3", "s/4", "s/5"}

const shardsGroup = "s/0/workers-4b367013"

// member is a worker of the driver, or a peer.
type member interface {
	holderName() string
	leading() []string
}

// spreadJob is a worker of the driver. Its call reports when it has ended.
type spreadJob struct {
	*call
	name string
}

// startSpread has the driver start a worker with the keys and options of q.
func (r *run) startSpread(q request, lease seconds) *spreadJob {
	q.Do, q.Form, q.Lease = "job", "spread", &lease
	return &spreadJob{call: r.dispatch(q, "spread"), name: q.Name}
}

func (w *spreadJob) holderName() string { return w.name }

func (w *spreadJob) status() report {
	return w.r.dispatch(request{Do: "status", Call: w.id}, "status").wantWithin(restTimeout, done)
}

func (w *spreadJob) leading() []string { return w.status().Leading }

// failOn makes the work fail for exactly these keys.
func (w *spreadJob) failOn(keys ...string) { w.failSlowlyOn(0, keys...) }

// failSlowlyOn is failOn with steps that take that long before they fail.
func (w *spreadJob) failSlowlyOn(took seconds, keys ...string) {
	w.r.dispatch(request{Do: "fail", Call: w.id, Keys: keys, Wait: &took}, "fail").want(done)
}

func (w *spreadJob) close() {
	w.r.dispatch(request{Do: "close_candidate", Call: w.id}, "the worker's close").wantWithin(restTimeout, done)
}

// log returns the first message that contains all texts, or "".
func (w *spreadJob) log(texts ...string) string {
	for _, message := range w.status().Log {
		if !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(message, text) }) {
			return message
		}
	}
	return ""
}

func (w *spreadJob) awaitLog(texts ...string) {
	w.r.eventually(func() error {
		if w.log(texts...) == "" {
			return fmt.Errorf("no message of the log has all of %q", texts)
		}
		return nil
	})
}

// eventually polls until check returns nil, and fails the case with its last error after restTimeout.
func (r *run) eventually(check func() error) {
	if err := retry(restTimeout, check); err != nil {
		r.failSlow("after %v: %v", restTimeout, err)
	}
}

// retry polls until check returns nil or the limit has passed, and returns its last result.
func retry(limit time.Duration, check func() error) error {
	for end := time.Now().Add(limit); ; time.Sleep(100 * time.Millisecond) {
		if err := check(); err == nil || time.Now().After(end) {
			return err
		}
	}
}

// peer is a worker of the kit's own Go client, which a case can kill.
type peer struct {
	*client.Spread
	name string

	mu       sync.Mutex
	conns    []net.Conn
	isKilled bool
}

func (p *peer) holderName() string { return p.name }

func (p *peer) leading() []string { return p.Leading() }

// kill closes the peer's connections for good, so that it releases nothing.
func (p *peer) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isKilled = true
	for _, conn := range p.conns {
		conn.Close()
	}
}

// dialer connects the peer to s, until it is killed.
func (p *peer) dialer(s *server) dialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.isKilled {
			return nil, scripted.ErrRefused
		}
		conn, err := s.DialContext(ctx, network, addr)
		if err == nil {
			p.conns = append(p.conns, conn)
		}
		return conn, err
	}
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// owners maps each key to the name of the worker that leads it.
type owners map[string]string

// checkBalance returns the owners if each key has exactly one, and the workers' counts differ by at most 1.
func checkBalance(keys []string, workers []member) (owners, error) {
	found := owners{}
	var counts []int
	for _, w := range workers {
		leading := w.leading()
		for _, key := range leading {
			if other, isTaken := found[key]; isTaken {
				return nil, fmt.Errorf("%s and %s lead %s, want one of them", other, w.holderName(), key)
			}
			found[key] = w.holderName()
		}
		counts = append(counts, len(leading))
	}
	for _, key := range keys {
		if found[key] == "" {
			return nil, fmt.Errorf("%s has no owner, want one", key)
		}
	}
	if least, most := slices.Min(counts), slices.Max(counts); most-least > 1 {
		return nil, fmt.Errorf("the workers lead %d to %d keys, want a difference of at most 1", least, most)
	}
	return found, nil
}

// movedTo counts the keys that have another owner in next.
func (o owners) movedTo(next owners) (moved int) {
	for key, name := range o {
		if next[key] != name {
			moved++
		}
	}
	return moved
}

// group is workers of the list shards on a scripted server. Each has a name of its own, which its frames show.
type group struct {
	r       *run
	server  *server
	started int // numbers the workers

	mu     sync.Mutex
	answer func(scripted.Frame) scripted.Order
}

// newGroup starts a server without workers. It opens a client, and skips the case unless the driver supports workers.
func (r *run) newGroup(prepare ...func(*server)) *group {
	g := &group{r: r, server: r.server()}
	g.answerHonestly()
	g.server.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.answer(f)
	}))
	for _, f := range prepare {
		f(g.server)
	}
	r.skipUnless(r.openReporting(request{Addresses: []string{g.server.addr}}).Spread, "spread")
	return g
}

func (g *group) answerWith(answer func(scripted.Frame) scripted.Order) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.answer = answer
}

func (g *group) answerHonestly() {
	g.answerWith(func(scripted.Frame) scripted.Order { return scripted.Honest() })
}

func (g *group) nextName(kind string) string {
	g.started++
	return fmt.Sprintf("%s-%d", kind, g.started)
}

func (g *group) startWorker(lease seconds) *spreadJob {
	return g.r.startSpread(request{Keys: shards, Name: g.nextName("worker")}, lease)
}

func (g *group) startPeer(keys []string, lease seconds) *peer {
	p := &peer{name: g.nextName("peer")}
	step := func(context.Context, *client.Ticket) error { return nil }
	var err error
	p.Spread, err = g.newClient(p.name, p.dialer(g.server)).Spread(context.Background(), keys, step, client.Lease(lease.duration()))
	g.r.check(err)
	return p
}

// newClient returns a Go client, which is closed after the case.
func (g *group) newClient(name string, dial dialFunc) *client.Client {
	c, err := client.New(client.Config{Addrs: []string{g.server.addr}, Name: name, DialContext: dial, Logger: slog.New(slog.DiscardHandler)})
	g.r.check(err)
	g.r.closers = append(g.r.closers, func() { c.Close() })
	return c
}

// addIdleMembers holds n slots of a group's key, without any seat or key.
func (g *group) addIdleMembers(groupKey string, n int) (slots []*client.Ticket) {
	c := g.newClient(idleName, g.server.DialContext)
	for range n {
		slot, err := c.Acquire(context.Background(), groupKey, 0, client.Slots(codec.MaxSlots), client.Lease(codec.MaxLease*time.Second))
		g.r.check(err)
		slots = append(slots, slot)
	}
	return slots
}

// awaitRest waits until these workers have divided the shards, each has a seat, and nobody waits.
func (g *group) awaitRest(workers ...member) (found owners) {
	seats := seatKeys(shardsGroup, len(workers))
	g.r.eventually(func() (err error) {
		if found, err = checkBalance(shards, workers); err != nil {
			return err
		}
		for _, key := range slices.Concat(shards, seats) {
			if g.server.Held(key) == 0 || g.server.Waiting(key) > 0 {
				return fmt.Errorf("%s has the token %d and %d waiters, want a holder and none", key, g.server.Held(key), g.server.Waiting(key))
			}
		}
		return nil
	})
	return found
}

func seatKeys(groupKey string, n int) (keys []string) {
	for seat := range n {
		keys = append(keys, fmt.Sprintf("%s/%d", groupKey, seat))
	}
	return keys
}

// awaitPolls waits until the server has seen n more inspects of the group's key.
func (g *group) awaitPolls(n int) {
	g.awaitFrames(codec.OpInspect, shardsGroup, n)
}

// awaitFrames waits until the server has seen n more requests of this kind.
func (g *group) awaitFrames(op codec.Op, key string, n int) {
	before := g.server.count(op, key)
	g.r.eventually(func() error {
		if got := g.server.count(op, key) - before; got < n {
			return fmt.Errorf("%d requests %c for %s have arrived, want %d", got, rune(op), key, n)
		}
		return nil
	})
}

// wantNoMove brings the workers to rest, and runs event. Until they are at rest again, no worker may ask for
// another's key. A failure is retryable, because a stall can expire a lease.
func (g *group) wantNoMove(event func(), workers ...member) {
	before := g.awaitRest(workers...)
	seen := len(g.server.Frames())
	event()
	after := g.awaitRest(workers...)
	for _, f := range g.server.Frames()[seen:] {
		if owner := before[f.Key]; f.Op == codec.OpAcquire && owner != "" && f.Name != owner {
			g.r.failSlow("%q has asked for %s, want only its owner %s to", f.Name, f.Key, owner)
		}
	}
	if !maps.Equal(before, after) {
		g.r.failSlow("the owners are %v, want %v as before", after, before)
	}
}

// awaitLeading waits until w leads exactly these keys, in this order.
func (g *group) awaitLeading(w member, keys []string) {
	g.r.eventually(func() error {
		if got := w.leading(); !slices.Equal(got, keys) {
			return fmt.Errorf("%s leads %d keys, %.200s, want %d, %.200s", w.holderName(), len(got), fmt.Sprint(got), len(keys), fmt.Sprint(keys))
		}
		return nil
	})
}

// wantAllFree requires that the shards, the group's key and the first seat have no holder.
func (g *group) wantAllFree() {
	for _, key := range slices.Concat(shards, seatKeys(shardsGroup, 1), []string{shardsGroup}) {
		if token := g.server.Held(key); token != 0 {
			g.r.failSlow("the token %d holds %s, want none", token, key)
		}
	}
}

// inspection answers the inspect f with i.
func inspection(f scripted.Frame, i codec.Inspection) scripted.Order {
	encoder := codec.Wire{Protocol: codec.Protocol1Extended}
	return scripted.Raw(encoder.AppendResult(nil, &codec.Result{Status: codec.StatusInspected, ID: f.ID, Keys: codec.AppendInspection(nil, &i)}))
}
