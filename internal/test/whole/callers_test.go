//go:build linux && portable

package whole

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"ticketing.example/client"
	"ticketing.example/codec"
	"ticketing.example/internal/clienthooks"
	"ticketing.example/internal/test/chaos/history"
)

const (
	longestKeep = 300 * sec // so long that STATE_DIR stores the lease
	poolSize    = 4         // the limit of each semaphore
)

// caller is a process with one Go client.
type caller struct {
	*client.Client
	w    *world
	name string
	host netip.Addr
	user string
}

func (w *world) newCaller(name, user string) *caller {
	c := &caller{w: w, name: name, user: user, host: netip.AddrFrom4([4]byte{10, 0, 1, byte(len(w.callers) + 1)})}
	cfg := client.Config{Logger: w.logger(name), Sessions: w.sessions}
	for i, first := 0, w.intn(w.nodes); i < w.nodes; i++ {
		cfg.Addrs = append(cfg.Addrs, w.members[(first+i)%w.nodes].addr(clientPort))
	}
	cfg.DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
		return w.net.Dial(ctx, name, c.host, addr)
	}
	if w.users {
		cfg.SecretFunc = func(context.Context) ([]byte, error) { return []byte(w.secret(user)), nil }
	}
	var err error
	c.Client, err = client.New(cfg)
	must(err)
	w.callers = append(w.callers, c)
	return c
}

// startCallers starts those of the mix. They end with ctx.
func (w *world) startCallers(ctx context.Context, running *sync.WaitGroup) {
	repeat := func(pause time.Duration, who string, job func(context.Context, string)) {
		running.Go(func() {
			for ctx.Err() == nil {
				job(ctx, who)
				time.Sleep(w.upTo(pause))
			}
		})
	}
	for i := range w.clients {
		user := otherUser
		if i < w.tightClients {
			user = tightUser
		}
		c := w.newCaller(fmt.Sprint("c", i), user)
		for j := range w.contenders {
			repeat(w.pause, fmt.Sprint(c.name, ".", j), c.contend)
		}
		for j := range w.orders {
			repeat(10*sec, fmt.Sprint(c.name, ".order", j), c.order)
		}
		repeat(w.pause, c.name+".own", c.workAlone)
		repeat(pick(w, sec, 10*sec), c.name+".plain", c.acquireOnce)
	}
	for i := range w.idlers {
		c := w.newCaller(fmt.Sprint("idle", i), otherUser)
		repeat(40*sec, c.name, c.takeFreeKey)
	}
	if w.http {
		for i := range 3 {
			repeat(max(w.pause, 3*sec), fmt.Sprint("http", i), w.httpJob)
		}
	}
}

func (w *world) newKey(prefix string) string { return fmt.Sprint(prefix, w.names.Add(1)) }

// drawClaim returns any kind of hold on the few keys that all callers want.
func (w *world) drawClaim(who string) *claim {
	c := w.newClaim(who, "shared/"+pick(w, "a", "b", "c"))
	switch w.intn(6) {
	case 0:
		c.Key = pick(w, "shared/a shared/b", "shared/b shared/c")
	case 1, 2:
		c.Key, c.Limit = "shared/pool", poolSize
		c.wantsSlots = !strings.HasSuffix(who, "1") // the others share the permits
	case 3:
		c.Key, c.Limit = "shared/c", codec.LimitShared
	}
	return c
}

// contend runs a job on a key that others want too, and may give up early.
func (c *caller) contend(ctx context.Context, who string) {
	w := c.w
	j := job{claim: w.drawClaim(who), wait: pick(w, 0, sec, 5*sec, 60*sec, 600*sec), work: pick(w, 10*ms, 10*ms, sec, w.work)}
	if w.intn(6) == 0 {
		if j.Limit == poolSize {
			j.Key = "shared/cronpool"
		} else {
			j.Key, j.Limit = fmt.Sprint("shared/cron", w.intn(4)), 1
		}
		j.wait, j.keep = 0, pick(w, sec, 20*sec, 20*sec, 100*sec, longestKeep)
		j.tries = w.intn(2) == 0
	}
	if j.Limit == poolSize {
		j.Permits = pick(w, 1, 1, 2, 2, 3, poolSize)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if w.intn(5) == 0 {
		defer time.AfterFunc(w.upTo(pick(w, 5*ms, 10*sec)), cancel).Stop()
	}
	c.hold(ctx, j)
}

// order runs a short job on a new key, which needs a place in the quota.
func (c *caller) order(ctx context.Context, who string) {
	c.hold(ctx, job{claim: c.w.newClaim(who, c.w.newKey("shared/order")), wait: 60 * sec, work: ms, free: true})
}

// workAlone runs a long job on a new key, so that each client nearly always has a lock to lose.
func (c *caller) workAlone(ctx context.Context, who string) {
	c.hold(ctx, job{claim: c.w.newClaim(who, c.w.newKey("own/")), wait: 60 * sec, work: c.w.work, free: true})
}

// takeFreeKey has a short wait.
func (c *caller) takeFreeKey(ctx context.Context, who string) {
	c.hold(ctx, job{claim: c.w.newClaim(who, c.w.newKey("own/")), wait: time.Duration(c.w.intn(13)) * sec, work: ms, free: true})
}

// job is one Hold or TryHold.
type job struct {
	*claim
	wait, work, keep time.Duration
	free             bool // nobody else wants its key
	tries            bool // the call is TryHold, which may outwait a holder that is in doubt
}

func (j job) options() []client.Option {
	options := []client.Option{client.Lease(j.lease), client.Wait(j.wait), client.Permits(max(1, j.Permits))}
	if j.Limit == codec.LimitShared {
		options = append(options, client.Shared())
	} else if j.wantsSlots {
		options = append(options, client.Slots(int(j.Limit)))
	} else if j.Limit > 1 {
		options = append(options, client.Limit(int(j.Limit)))
	}
	if j.keep > 0 {
		options = append(options, client.Keep(j.keep))
	}
	return options
}

func (c *caller) hold(ctx context.Context, j job) {
	w, asked := c.w, c.w.now()
	w.trace("%s asks for %s: limit %d, permits %d, wait %v, lease %v, keep %v", j.who, j.Key, j.Limit, j.Permits, j.wait, j.lease, j.keep)
	w.asking.Add(1)
	answered := sync.OnceFunc(func() { w.asking.Add(-1) })
	defer answered()
	stopped := make(chan struct{})
	defer close(stopped)
	var lost bool
	work := func(held context.Context, t *client.Ticket) error {
		answered()
		if j.wantsSlots {
			j.Slots = t.Slots()
		}
		w.begin(j.claim, t.Token(), clienthooks.Tokens(t), stopped)
		w.wantLease(j.claim, w.at(t.Deadline()))
		select {
		case <-held.Done():
		case <-time.After(w.upTo(j.work)):
		}
		w.rely(j.claim, w.now())
		if lost = held.Err() != nil && ctx.Err() == nil; lost {
			w.judgeLoss(j.claim, context.Cause(held))
		} else if held.Err() == nil { // after renewals and failovers too; Hold ends early by this margin
			w.wantLease(j.claim, w.at(t.Deadline().Add(min(j.lease/10, 500*ms))))
		}
		return held.Err()
	}
	var err error
	if j.tries {
		_, err = c.TryHoldSet(ctx, strings.Fields(j.Key), work, j.options()...)
	} else {
		err = c.HoldSet(ctx, strings.Fields(j.Key), work, j.options()...)
	}
	w.trace("%s is done with %s: %v", j.who, j.Key, err)
	switch {
	case j.Token == 0 && j.tries: // skipped, or failed after a doubt of any length
	case j.Token == 0 && ctx.Err() == nil:
		w.judgeWait(j, asked, err)
	case err == nil && j.keep > 0:
		w.noteKeep(j, asked)
		select {
		case w.kept <- struct{}{}:
		default:
		}
	case errors.As(err, new(*client.ReleaseError)) && !lost && ctx.Err() == nil:
		w.judgeCalm(j.claim, j.From, "the end of the job has failed: %v", err)
	}
}

// acquireOnce makes one plain attempt on a new key. It must end in time, and all that it is told must be true.
func (c *caller) acquireOnce(ctx context.Context, who string) {
	w := c.w
	claim, wait, asked := w.newClaim(who, w.newKey("own/")), time.Duration(w.intn(4))*sec, w.now()
	claim.lease = 30 * sec
	w.asking.Add(1)
	t, err := c.Acquire(ctx, claim.Key, 0, client.Wait(wait), client.Lease(claim.lease))
	w.asking.Add(-1)
	if took := time.Duration(w.now() - asked); wait > 0 && took > wait+2250*ms || took > 6250*ms {
		w.wrong("%s: an acquire with a wait of %v took %v", who, wait, took)
	}
	if err != nil {
		w.trace("%s does not get %s: %v", who, claim.Key, err)
		if class := client.ClassOf(err); class == client.ClassNone || errors.Is(err, client.ErrHeld) {
			w.wrong("%s: %s is free: %v", who, claim.Key, err)
		} else if class != client.ClassIndeterminate {
			w.wantFree(claim, err.Error())
		}
		return
	}
	w.begin(claim, t.Token(), clienthooks.Tokens(t), nil)
	w.rely(claim, w.now())
	w.wantLease(claim, w.at(t.Deadline()))
	if w.intn(10) == 0 {
		return // the caller dies
	}
	time.Sleep(w.upTo(pick(w, ms, sec)))
	asked = w.now()
	err = t.Release(context.Background())
	call, _ := errors.AsType[*client.CallError](err)
	switch {
	case w.now() > asked.Add(5*sec):
		w.wrong("%s: a release took %v", who, time.Duration(w.now()-asked))
	case err == nil:
		w.wantFree(claim, "released")
	case errors.Is(err, client.ErrNotHeld) && !call.Retried && w.now() < w.at(t.Deadline()) && !w.crashedSince(claim.From.Add(-claim.lease)):
		w.deny(claim, "a release")
	}
}

// wantLease checks that the server keeps each permit for as long as its caller was told: by the hold's
// lease, or by the pause after a crash, which covers the renewals that were not stored.
func (w *world) wantLease(c *claim, told history.Instant) {
	if p := w.leader(); p != nil {
		locks, _ := p.srv.Holders(context.Background(), strings.Fields(c.Key)[0], poolSize)
		for _, lock := range locks {
			lockedUntil := max(w.at(lock.Ends), w.at(p.srv.PausedUntil()))
			if slices.Contains(c.holds, lock.Token) && lockedUntil < told {
				w.wrong("%s: the lease of %s ends %v earlier than its caller was told", c.who, c.Key, time.Duration(told-lockedUntil))
			}
		}
	}
}

// wantFree checks that no known client holds a key, if that can be asked.
func (w *world) wantFree(c *claim, told string) {
	time.Sleep(w.upTo(sec))
	if p := w.leader(); p != nil {
		lock, _, held, _ := p.srv.Lock(context.Background(), c.Key, 0)
		if held && !lock.Granted.IsZero() && !w.crashedSince(w.now().Add(-60*sec)) {
			w.wrong("%s: %s is held under token %d, although its caller was told: %s", c.who, c.Key, lock.Token, told)
		}
	}
}
