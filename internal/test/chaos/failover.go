package chaos

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"ticketing.example/internal/test/chaos/history"
)

// Failover measures how long a cluster does not grant anything when its leader
// is killed, and when the lead is moved as planned. It travels to the process
// inside as JSON.
type Failover struct {
	Binary  string
	Dir     string // on a disk whose fsync is one
	Rounds  int
	Workers int // that acquire and release all the time; 0: 16
}

// What issue and documentation promise.
const (
	medianFailover  = 200 * time.Millisecond
	longestFailover = 3 * time.Second
	longestTransfer = 50 * time.Millisecond

	// quiet is how long nothing may be granted when nothing is done to the
	// cluster, for a planned move to be judged.
	quiet = 20 * time.Millisecond
)

// A pulse is grants under steady load, each with its call.
type pulse struct {
	mu     sync.Mutex
	grants []beat
}

type beat struct{ call, answer time.Time }

// measure prints a line for each round, and the figures.
func (f *Failover) measure(ctx context.Context, out io.Writer) error {
	if f.Workers == 0 {
		f.Workers = 16
	}
	c := newCluster(f.Binary, f.Dir, plain, false)
	defer c.kill()
	if err := c.net.load(); err != nil {
		return err
	}
	if err := c.start(ctx); err != nil {
		return err
	}
	w := newWatch(c.nodes[:voters])
	w.start()
	defer w.end()
	log, err := os.Create(filepath.Join(f.Dir, "clients.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	l, err := newLoad(clock{time.Now()}, 1, c.clientAddrs(), 4, f.Workers, log)
	if err != nil {
		return err
	}
	defer l.close()
	working, stop := context.WithCancel(context.Background())
	p := &pulse{}
	var ended sync.WaitGroup
	for _, worker := range l.workers {
		ended.Go(func() { p.beat(working, worker) })
	}
	defer ended.Wait()
	defer stop()

	var kills, transfers, usuals []time.Duration
	for i := range f.Rounds {
		elected, took, err := p.kill(ctx, c, w)
		if err != nil {
			return err
		}
		kills = append(kills, took)
		gap, usual, err := p.transfer(ctx, c, w)
		if err != nil {
			return err
		}
		transfers, usuals = append(transfers, gap), append(usuals, usual)
		fmt.Fprintf(out, "round %2d  leader killed: %6.0f ms until the first new grant, %6.0f until there was a leader; leadership transfer: %6.1f ms without a grant (%.1f ms before)\n",
			i+1, ms(took), ms(elected), ms(gap), ms(usual))
	}
	return verdict(out, kills, transfers, usuals)
}

// verdict prints the figures and holds them against what is promised.
func verdict(out io.Writer, kills, transfers, usuals []time.Duration) error {
	for _, all := range [][]time.Duration{kills, transfers, usuals} {
		slices.Sort(all)
	}
	middle := len(kills) / 2
	fmt.Fprintf(out, "leader killed: median %.0f ms, max %.0f ms\ntransfer:      median %.1f ms, max %.1f ms; before it: median %.1f ms\n",
		ms(kills[middle]), ms(kills[len(kills)-1]), ms(transfers[middle]), ms(transfers[len(transfers)-1]), ms(usuals[middle]))
	if kills[middle] > medianFailover || kills[len(kills)-1] > longestFailover {
		return fmt.Errorf("the failover target is a median of %v and a maximum of %v", medianFailover, longestFailover)
	}
	switch {
	case usuals[middle] > quiet:
		fmt.Fprintf(out, "the planned move is not judged: the machine is so busy that grants wait without it\n")
	case transfers[middle] > longestTransfer:
		return fmt.Errorf("the target for a leadership transfer is %v", longestTransfer)
	}
	return nil
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// beat acquires and releases a key of the worker's own until ctx ends.
func (p *pulse) beat(ctx context.Context, w *worker) {
	key := fmt.Sprint("pulse", w.id)
	for i := 0; ctx.Err() == nil; i++ {
		if t := w.acquire(context.WithoutCancel(ctx), key, 5, 1); t != nil {
			op := w.ops[len(w.ops)-1]
			p.mu.Lock()
			p.grants = append(p.grants, beat{w.load.clock.epoch.Add(time.Duration(op.Call)), w.load.clock.epoch.Add(time.Duration(op.Return))})
			p.mu.Unlock()
			t.Release(context.WithoutCancel(ctx))
		} else {
			key = fmt.Sprint("pulse", w.id, ".", i) // the old one may be held by an answer that was lost
		}
		w.ops = w.ops[:0]
	}
}

// since returns the grants answered after t, in order of answers.
func (p *pulse) since(t time.Time) (beats []beat) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range slices.Backward(p.grants) {
		if b.answer.After(t) {
			beats = append(beats, b)
		}
	}
	slices.Reverse(beats)
	return beats
}

// steady waits for a leader, with all nodes alike up to what is in flight and
// grants coming.
func (p *pulse) steady(ctx context.Context, c *cluster, w *watch) (*node, error) {
	deadline := time.Now().Add(3 * recovery)
	for time.Now().Before(deadline) && ctx.Err() == nil {
		from := time.Now()
		time.Sleep(time.Second) // what is measured next must not be what came before
		leader := ""
		low, high := history.Never, history.Instant(0)
		for _, n := range c.current() {
			s, err := w.ask(ctx, n)
			if err != nil || leader != "" && s.Leader != leader {
				leader = ""
				break
			}
			leader = s.Leader
			low, high = min(low, history.Instant(s.Applied)), max(high, history.Instant(s.Applied))
		}
		if leader == "" || high-low > 10000 || len(p.since(from)) < 100 {
			continue
		}
		for _, n := range c.current() {
			if n.Name == leader {
				return n, nil
			}
		}
	}
	return nil, fmt.Errorf("the cluster did not stabilize")
}

// kill kills the leader and returns the time until another node said that it
// serves, and until a grant that was asked for when the old one was gone.
func (p *pulse) kill(ctx context.Context, c *cluster, w *watch) (elected, took time.Duration, err error) {
	leader, err := p.steady(ctx, c, w)
	if err != nil {
		return 0, 0, err
	}
	killed := time.Now()
	leader.kill()
	gone := time.Now()
	for took == 0 {
		if time.Since(gone) > 3*recovery || ctx.Err() != nil {
			return 0, 0, fmt.Errorf("nothing was granted any more")
		}
		for _, n := range c.current() {
			if s, err := w.get(ctx, n); elected == 0 && n != leader && err == nil && s.Serving {
				elected = time.Since(killed)
			}
		}
		time.Sleep(5 * time.Millisecond)
		for _, b := range p.since(gone) {
			if b.call.After(gone) {
				took = b.answer.Sub(killed)
				break
			}
		}
	}
	return elected, took, leader.start(ctx)
}

// transfer moves the lead and returns the longest time without a grant around
// it, and that of as long a time before it.
func (p *pulse) transfer(ctx context.Context, c *cluster, w *watch) (gap, usual time.Duration, err error) {
	const around = 500 * time.Millisecond
	leader, err := p.steady(ctx, c, w)
	if err != nil {
		return 0, 0, err
	}
	nodes := c.current()
	to := nodes[(slices.Index(nodes, leader)+1)%len(nodes)]
	from := time.Now()
	if err := c.control(ctx, leader, "transfer", to.Name); err != nil {
		return 0, 0, err
	}
	time.Sleep(around)
	until := time.Now()
	return p.gap(from, until), p.gap(from.Add(from.Sub(until)), from), nil
}

// gap is the longest time without a grant within a span.
func (p *pulse) gap(from, until time.Time) (most time.Duration) {
	last := from
	for _, b := range p.since(from) {
		if b.answer.After(until) {
			break
		}
		most = max(most, b.answer.Sub(last))
		last = b.answer
	}
	return max(most, until.Sub(last))
}
