package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"ticketing.example/internal/replica"
)

// Empty nodes cannot know whether they are new or have lost their data, so they wait for an operator's order to
// bootstrap: `ticketing cluster init`. Only a cluster that no other host can use needs none.

// initOrder is the strongest order among a node's calls of Init in progress.
type initOrder uint8

const (
	noOrder initOrder = iota
	plainOrder
	forcedOrder // one node of CLUSTER_PEERS may be missing
)

// needsInit reports whether a new cluster needs an operator's order. One that only this host can use does not.
func (c *Config) needsInit() bool {
	return c.ServesOtherHosts || slices.ContainsFunc(c.PeerAddrs(), func(addr string) bool { return !IsLoopback(addr) })
}

// orderPollInterval is how often Init looks whether the cluster serves.
const orderPollInterval = 50 * time.Millisecond

// bootstrapState is what a node without data knows on its way to a cluster. Nothing of it is stored.
type bootstrapState struct {
	mu             sync.Mutex
	orders, forced int             // calls of Init in progress, and those among them with force
	bid, backs     uint64          // this node's bid, and the bid that it backs, which may be its own; or noBid (bids.go)
	withData       map[string]bool // the names of the nodes whose last hello said that they have data
	wait           bootstrapWait
}

// Init orders this node to bootstrap a cluster, and waits until that serves. With force, one node of CLUSTER_PEERS may
// be missing. The order lapses with ctx. The error then says why there is no cluster, and wraps replica.ErrWaiting unless
// the order is refused.
func (n *Node) Init(ctx context.Context, force bool) error {
	if len(n.view.Load().Members) == 0 {
		n.bootstrap.addOrder(1, force)
		defer n.bootstrap.addOrder(-1, force)
	}
	for !n.Ready() {
		select {
		case <-time.After(orderPollInterval):
		case <-ctx.Done():
			return n.whyNotInitialized()
		}
	}
	return nil
}

func (n *Node) whyNotInitialized() error {
	switch wait := n.bootstrap.currentWait(); {
	case n.startPosition.Index != 0 || n.wasReady.Load(): // it has started with data, or has served before
		return fmt.Errorf("node %s has the data of a cluster, which does not serve (%s): start its other members, "+
			"or see docs/operating/recover.md", n.cfg.Node, n.whyNotReady())
	case len(n.view.Load().Members) != 0:
		return fmt.Errorf("%w: %s", replica.ErrWaiting, n.whyNotReady())
	case wait.kind == waitRefused:
		return errors.New(wait.reason)
	case wait.kind == waitInProgress:
		return fmt.Errorf("%w: the nodes are finding each other", replica.ErrWaiting)
	default:
		return fmt.Errorf("%w: %s", replica.ErrWaiting, wait.reason)
	}
}

func (b *bootstrapState) addOrder(count int, force bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.orders += count
	if force {
		b.forced += count
	}
}

func (b *bootstrapState) currentOrder() initOrder {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.forced > 0:
		return forcedOrder
	case b.orders > 0:
		return plainOrder
	}
	return noOrder
}

func (b *bootstrapState) currentWait() bootstrapWait {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.wait
}

// setWait reports whether the reason is new.
func (b *bootstrapState) setWait(wait bootstrapWait) (isNew bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	isNew = wait.kind != waitInProgress && wait.reason != b.wait.reason
	b.wait = wait
	return isNew
}

func (b *bootstrapState) currentBids() (bid, backs uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bid, b.backs
}

func (b *bootstrapState) setBids(bid, backs uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bid, b.backs = bid, backs
}

// noteHello records whether the sender of a hello has data. It may be a member that CLUSTER_PEERS does not name.
func (b *bootstrapState) noteHello(h *hello) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case h.Empty:
		delete(b.withData, h.Node)
	case b.withData == nil:
		b.withData = map[string]bool{h.Node: true}
	default:
		b.withData[h.Node] = true
	}
}

// nodeWithData returns the name of a node that has told this one of its data, or "".
func (b *bootstrapState) nodeWithData() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.withData) == 0 {
		return ""
	}
	return slices.Min(slices.Collect(maps.Keys(b.withData)))
}
