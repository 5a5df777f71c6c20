package gateway

import (
	"slices"
	"sync"

	"ticketing.example/internal/config/access"
)

// pools divide the gateway's limits among the users of ACCESS_FILE, so that no user can starve the others. A
// request takes one permit from each pool that applies. A user gets a permit while it holds fewer than three
// times as many as are free, so a lone user can take three quarters. A user's first permit is never refused.
type pools struct {
	mu          sync.Mutex
	waits       pool // connections of acquires that may wait; an eighth is left for others
	others      pool // connections of all other requests
	unbounded   pool // waiting acquires that no quota limits; the pool leaves part of MAX_TOTAL_WAITERS to non-HTTP clients
	largeBodies pool
}

// pool is one limit, and how much of it each user holds. It is guarded by pools.mu.
type pool struct {
	capacity int
	sibling  *pool // shares this pool's resource, so its permits are not free either; may be nil
	used     int
	byUser   map[string]int
}

func (p *pools) init(cfg *Config) {
	p.waits = pool{capacity: cfg.waitingConnections(), sibling: &p.others, byUser: map[string]int{}}
	p.others = pool{capacity: cfg.Connections, sibling: &p.waits, byUser: map[string]int{}}
	p.unbounded = pool{capacity: cfg.Waiters, byUser: map[string]int{}}
	p.largeBodies = pool{capacity: maxLargeBodies, byUser: map[string]int{}}
}

func (p *pool) hasRoom(user string) bool {
	free := p.capacity - p.used
	if p.sibling != nil {
		free -= p.sibling.used
	}
	return p.byUser[user] == 0 || p.byUser[user] < 3*free
}

// take takes one permit from each of the given pools, or none if any of them has no room.
func (p *pools) take(user string, from ...*pool) (release func(), ok bool) {
	add := func(n int) {
		for _, one := range from {
			one.used += n
			one.byUser[user] += n
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.ContainsFunc(from, func(one *pool) bool { return !one.hasRoom(user) }) {
		return nil, false
	}
	add(1)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		add(-1)
	}, true
}

// hasUsers reports whether ACCESS_FILE defines users, so that the pools apply. Otherwise each limit is for
// all callers together.
func (g *Gateway) hasUsers() bool {
	p := g.users.policy.Load()
	return p != nil && len(p.Users) > 0
}

// admitConnection counts a request against its user's connection budget until done is called.
func (g *Gateway) admitConnection(req *request, policy *access.Policy) (done func(), err error) {
	from := []*pool{&g.pools.others}
	if req.waitSeconds > 0 {
		from[0] = &g.pools.waits
		if !policy.BoundsWaiters(req.keys) {
			from = append(from, &g.pools.unbounded)
		}
	}
	done, ok := g.pools.take(req.user(), from...)
	if !ok {
		return nil, busy.because("this user already has too many HTTP requests in progress on this node")
	}
	return done, nil
}

// admitLargeBody counts a body above smallBodyBytes until done is called.
func (g *Gateway) admitLargeBody(req *request) (done func(), ok bool) {
	if g.hasUsers() {
		return g.pools.take(req.user(), &g.pools.largeBodies)
	}
	done = func() { g.largeBodies.Add(-1) }
	ok = g.largeBodies.Add(1) <= maxLargeBodies
	if !ok {
		done()
	}
	return done, ok
}
