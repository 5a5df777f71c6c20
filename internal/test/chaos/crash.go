package chaos

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/clienthooks"
	"ticketing.example/internal/test/chaos/history"
)

// crashFaults kill a single node without load, because they must know every hold. Each hold must survive, and the node must not pause.
var crashFaults = []fault{
	{name: "kill with holds", single: true, inject: killWithHolds(1)},
	{name: "two kills with holds", single: true, inject: killWithHolds(2)},
	{name: "kill after a long idle", single: true, inject: killAfterIdle},
}

const (
	// survivorLease outlasts a fault, also on a busy machine.
	survivorLease = 2 * time.Minute
	// idleTime is how long killAfterIdle leaves the node without a key, and idleLease the lease of the grant that follows.
	idleTime  = 3 * time.Second
	idleLease = 2 * time.Second
)

// A holdKind is a way to lock keys.
type holdKind struct {
	keys    []string
	holders int
	options []client.Option
	keep    bool
}

var holdKinds = []holdKind{
	{keys: []string{"lock"}, holders: 1},
	{keys: []string{"named"}, holders: 1, options: []client.Option{client.Name("survivor")}},
	{keys: []string{"kept"}, holders: 1, keep: true},
	{keys: []string{"a", "b", "c", "d", "e"}, holders: 1},
	{keys: []string{"pool"}, holders: 2, options: []client.Option{client.Limit(2)}},
	{keys: []string{"slots"}, holders: 3, options: []client.Option{client.Slots(3)}},
	{keys: []string{"gpus"}, holders: 2, options: []client.Option{client.Slots(8), client.Permits(4)}},
	{keys: []string{"imports"}, holders: 3, options: []client.Option{client.Limit(10), client.Permits(3)}, keep: true},
	{keys: []string{"read"}, holders: 3, options: []client.Option{client.Shared()}},
}

func (k *holdKind) acquire(ctx context.Context, c *client.Client, keys []string) (*client.Ticket, error) {
	options := append([]client.Option{client.Lease(survivorLease)}, k.options...)
	if len(keys) > 1 {
		return c.AcquireSet(ctx, keys, 0, options...)
	}
	t, err := c.Acquire(ctx, keys[0], 0, options...)
	if err == nil && k.keep {
		err = t.Keep(ctx, 30*time.Minute)
	}
	return t, err
}

func newCrashClient(m *node) (*client.Client, error) {
	return client.New(client.Config{Addrs: []string{m.ClientAddr()}})
}

// killWithHolds returns a fault that takes holds of every kind, and then kills the node that many times while other keys change hands.
func killWithHolds(kills int) func(context.Context, *nemesis) (string, func() error, error) {
	return func(ctx context.Context, n *nemesis) (string, func() error, error) {
		ctx = context.WithoutCancel(ctx)
		m := n.any()
		c, err := newCrashClient(m)
		if err != nil {
			return "", nil, err
		}
		defer c.Close()
		prefix := fmt.Sprint("crash", n.drawn, "/")
		tickets, err := holdEveryKind(ctx, c, prefix)
		if err != nil {
			return "", nil, err
		}
		busy, stop := context.WithCancel(ctx)
		defer stop()
		go flicker(busy, c, prefix)
		for range kills {
			n.sleep(ctx, n.between(0, 100*time.Millisecond))
			m.kill()
			if err := m.start(ctx); err != nil {
				return "", nil, err
			}
		}
		stop()
		return fmt.Sprint(len(tickets), " holds"), nil, n.checkSurvivors(ctx, m, tickets)
	}
}

func holdEveryKind(ctx context.Context, c *client.Client, prefix string) (tickets []*client.Ticket, err error) {
	for _, kind := range holdKinds {
		var keys []string
		for _, key := range kind.keys {
			keys = append(keys, prefix+key)
		}
		for range kind.holders {
			t, err := kind.acquire(ctx, c, keys)
			if err != nil {
				return nil, err
			}
			tickets = append(tickets, t)
		}
	}
	return tickets, nil
}

// flicker acquires, keeps and releases keys until ctx is done, so that a kill can interrupt a change of the page or the disk.
func flicker(ctx context.Context, c *client.Client, prefix string) {
	for i := 0; ctx.Err() == nil; i++ {
		t, err := c.Acquire(ctx, fmt.Sprint(prefix, i), 0, client.Lease(time.Second))
		switch {
		case err != nil: // the node is down
			time.Sleep(time.Millisecond)
		case i%8 == 0:
			_ = t.Keep(ctx, time.Second)
		default:
			_ = t.Release(ctx)
		}
	}
}

// checkSurvivors checks that the node grants free keys and none of the tickets', and that each token still releases its hold.
func (n *nemesis) checkSurvivors(ctx context.Context, m *node, tickets []*client.Ticket) error {
	c, err := newCrashClient(m)
	if err != nil {
		return err
	}
	defer c.Close()
	free, err := c.Acquire(ctx, tickets[0].Key()+"/free", 0, client.Wait(0), client.Lease(time.Second))
	if err != nil {
		n.problem("after a crash, a free key is not granted: %v", err)
	}
	for _, t := range tickets {
		for _, key := range t.Keys() {
			if _, err := c.Acquire(ctx, key, 0, client.Wait(0), client.Lease(time.Second)); !errors.Is(err, client.ErrTimeout) {
				n.lostInCrash("an acquire of %s returns %v, want a timeout", key, err)
			}
		}
		if free != nil && free.Token() <= t.Token() {
			n.lostInCrash("the next token is %d, want more than %d", free.Token(), t.Token())
		}
	}
	for _, t := range tickets {
		for _, token := range clienthooks.Tokens(t) {
			if err := c.ReleaseSet(ctx, t.Keys(), token); err != nil {
				n.lostInCrash("the release of %s with token %d returns %v", t.Key(), token, err)
			}
		}
	}
	return nil
}

func (n *nemesis) lostInCrash(format string, args ...any) {
	n.found = append(n.found, history.Violation{Check: "crash", What: "after a crash, " + fmt.Sprintf(format, args...)})
}

// killAfterIdle kills the node right after its first grant for a while. The lease must last, but the idle time must not add to it.
func killAfterIdle(ctx context.Context, n *nemesis) (string, func() error, error) {
	ctx = context.WithoutCancel(ctx)
	m := n.any()
	c, err := newCrashClient(m)
	if err != nil {
		return "", nil, err
	}
	defer c.Close()
	n.sleep(ctx, idleTime)
	key := fmt.Sprint("idle", n.drawn)
	first, err := c.Acquire(ctx, key, 0, client.Lease(idleLease))
	if err != nil {
		return "", nil, err
	}
	m.kill()
	if err := m.start(ctx); err != nil {
		return "", nil, err
	}
	after, err := newCrashClient(m)
	if err != nil {
		return "", nil, err
	}
	defer after.Close()
	if _, err := after.Acquire(ctx, key, 0, client.Wait(idleLease+time.Second), client.Lease(time.Second)); err != nil {
		n.lostInCrash("an acquire that outwaits the lease of %s returns %v", key, err)
	} else if left := time.Until(first.Deadline()); left > 0 {
		n.lostInCrash("%s is granted again, %v before its lease expires", key, left)
	}
	return key, nil, nil
}
