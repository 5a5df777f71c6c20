// Package ping checks each address of a server or cluster as a client would, for `ticketing ping` and
// `ticketing bench failover`. It tries each address, takes one lock, inspects it through each address that works, and
// releases it. It uses only the public Go client, and needs no admin access.
//
// Any address may be a load balancer, which gives each connection to another server. So a step tries new connections
// until one succeeds, and the lock is inspected over several, of which none may find the key free.
package ping

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"ticketing.example/client"
	"ticketing.example/codec"
)

const (
	// Lease outlasts a whole check.
	Lease = 15 * time.Second

	// MaxKeyPrefix leaves room in a key for "ping:" and a random ID.
	MaxKeyPrefix = codec.MaxKey - 32

	lookupTimeout = 2 * time.Second
	stepTimeout   = 5 * time.Second // for each of the four steps

	// defaultSlowAfter is how long the first step waits for any address to serve. That step keeps the lock short
	// enough to stay out of the history. If all addresses are slow, it cannot achieve that, so it is cut short.
	defaultSlowAfter = 500 * time.Millisecond

	// extraTries inspect the lock again. With the first, they miss one of two servers behind a balancer once in 256 checks.
	extraTries = 7

	// extraTimeout is how long they may take in all. The history records a lock that is held for a second.
	extraTimeout = 500 * time.Millisecond

	// checkTimeout leaves a second for the last client to close, so that a check ends within 15 s.
	checkTimeout = 13500 * time.Millisecond

	// In a step that needs only one address, each has a head start, so the others are usually never dialed.
	headStart     = 250 * time.Millisecond
	allHeadStarts = time.Second
)

// Config describes a check.
type Config struct {
	Client    client.Config // its Sessions, Supervised and DialContext are replaced
	KeyPrefix string
	Lease     time.Duration // if it is below the constant Lease, the check may miss independent servers

	slowAfter time.Duration // replaces defaultSlowAfter in tests
}

// check is one run. acquire sets key and token.
type check struct {
	Config
	key   string
	token uint64

	// closing has the clients of finished tries. A failed one takes a second to close, which must not delay the next try.
	closing sync.WaitGroup
}

// request is what a try does with its client.
type request func(context.Context, *client.Client) error

// Run checks the addresses. If ctx is canceled, it still releases its lock, but its result means nothing.
func Run(ctx context.Context, cfg Config) *Result {
	deadline := time.Now().Add(checkTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	c, result := &check{Config: cfg}, &Result{Addresses: resolve(ctx, cfg.Client.Addrs)}
	defer c.closing.Wait()

	c.reachEach(ctx, result.with(noFailure))
	serving := result.with(noFailure)

	granting, failures := c.acquire(ctx, serving)
	if granting == nil {
		for i, a := range serving {
			a.record(failures[i])
		}
		result.judge()
		return result
	}
	result.Locked = true
	checkEach(ctx, serving, c.inspect)

	releasing, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
	defer cancel()
	// granting is usually in the list already. It is added because it may have failed the inspect step.
	result.Released = c.release(releasing, append(result.with(noFailure), granting))
	result.judge()
	return result
}

func (c *check) newKey() string { return c.KeyPrefix + "ping:" + rand.Text()[:16] }

// reachEach records the addresses that do not serve, so that no lock is held while a silent one times out. If none serves
// quickly, it leaves the undecided ones to the later steps, which then need all the time.
func (c *check) reachEach(ctx context.Context, addresses []*Address) {
	reaching, giveUp := context.WithCancel(ctx)
	defer giveUp()
	slow := time.AfterFunc(cmp.Or(c.slowAfter, defaultSlowAfter), giveUp)
	defer slow.Stop()
	checkEach(reaching, addresses, func(ctx context.Context, a *Address) *failure {
		f := c.retry(ctx, a, c.requireServing)
		if f == nil {
			slow.Stop()
		}
		if reaching.Err() != nil {
			return nil
		}
		return f
	})
}

func (c *check) requireServing(ctx context.Context, cl *client.Client) error {
	info, err := cl.Inspect(ctx, c.newKey())
	if info.Paused {
		return errPaused
	}
	return err
}

// acquire returns the address that has granted the lock, or else the failure of each.
func (c *check) acquire(ctx context.Context, through []*Address) (*Address, []*failure) {
	return c.once(ctx, through, c.requireServing, func(ctx context.Context, cl *client.Client) error {
		// Each attempt has a new key, because an earlier one may have been granted without a reply.
		ticket, err := cl.Acquire(ctx, c.newKey(), 0, client.Wait(0), client.Lease(c.Lease))
		if err == nil {
			c.key, c.token = ticket.Key(), ticket.Token()
		}
		return err
	})
}

// checkEach runs a step for all addresses at once, and records its outcomes.
func checkEach(ctx context.Context, addresses []*Address, step func(context.Context, *Address) *failure) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, a := range addresses {
		all.Go(func() { a.record(step(ctx, a)) })
	}
	all.Wait()
}

// inspect requires that one try finds the lock, and that none finds the key free. An extra try may fail otherwise, as
// when it meets a follower. The tries run one at a time, because together they could fill a team's max_connections.
func (c *check) inspect(ctx context.Context, a *Address) *failure {
	if f := c.retry(ctx, a, c.requireHeld); f != nil {
		return f
	}
	ctx, cancel := context.WithTimeout(ctx, extraTimeout)
	defer cancel()
	for i := 0; i < extraTries && ctx.Err() == nil; i++ {
		if c.runTry(ctx, a, c.requireHeld) == errFree {
			return errFree
		}
	}
	return nil
}

func (c *check) requireHeld(ctx context.Context, cl *client.Client) error {
	info, err := cl.Inspect(ctx, c.key)
	switch {
	case err != nil || info.Holders > 0:
		return err
	case info.Paused:
		return errPaused
	}
	return errFree
}

// release reports whether the lock was still held, and is now released.
func (c *check) release(ctx context.Context, through []*Address) bool {
	isHeld := func(ctx context.Context, cl *client.Client) error {
		err := c.requireHeld(ctx, cl)
		if errors.Is(err, errFree) {
			return errElsewhere
		}
		return err
	}
	releasing, _ := c.once(ctx, through, isHeld, func(ctx context.Context, cl *client.Client) error {
		return cl.Release(ctx, c.key, c.token)
	})
	return releasing != nil
}

// once makes a change through any one address, and returns that address, or else the failure of each. Only one try at
// a time may make the change, and only after its probe has succeeded, so a dead address holds up no other.
func (c *check) once(ctx context.Context, through []*Address, probe, change request) (used *Address, failures []*failure) {
	ctx, finish := context.WithTimeout(ctx, stepTimeout)
	defer finish()
	var changing sync.Mutex // also guards used
	changeThrough := func(a *Address) request {
		return func(ctx context.Context, cl *client.Client) error {
			if err := probe(ctx, cl); err != nil {
				return err
			}
			changing.Lock()
			defer changing.Unlock()
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := change(ctx, cl); err != nil {
				return err
			}
			used = a
			finish()
			return nil
		}
	}
	failures = make([]*failure, len(through))
	var all sync.WaitGroup
	for i, a := range through {
		all.Go(func() { failures[i] = c.retry(ctx, a, changeThrough(a)) })
		select {
		case <-time.After(min(headStart, allHeadStarts/time.Duration(len(through)))):
		case <-ctx.Done():
		}
	}
	all.Wait()
	return used, failures
}
