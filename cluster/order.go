package cluster

import (
	"cmp"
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
// bootstrap. Several nodes may get that order at once, and must not write different first snapshots. So a node bids
// first, with a random number in its hellos, and writes only once every node that is to vote backs that bid. A node
// backs one bid at a time, until the bidder itself withdraws it.

// orderPollInterval is how often Init looks whether the cluster serves.
const orderPollInterval = 50 * time.Millisecond

// bootstrapState is what a node without data knows on its way to a cluster. Nothing of it is stored.
type bootstrapState struct {
	mu             sync.Mutex
	orders, forced int             // calls of Init in progress, and those among them with force
	bid, backs     uint64          // this node's bid, and the bid that it backs, which may be its own; 0 for none
	withData       map[string]bool // the names of the nodes whose last hello said that they have data
	wait           bootstrapWait
}

// bootstrapWait says why there is no cluster yet.
type bootstrapWait struct {
	reason       string // empty while the node is still finding out
	refuses      bool   // waiting does not help: an order is refused
	readyForInit bool   // only the order is missing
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
	case n.startPosition.Index != 0 || n.wasReady.Load(): // its data is not that of a bootstrap in progress
		return fmt.Errorf("node %s has the data of a cluster, which does not serve (%s): start its other members, "+
			"or see docs/operating/recover.md", n.cfg.Node, n.whyNotReady())
	case len(n.view.Load().Members) != 0:
		return fmt.Errorf("%w: %s", replica.ErrWaiting, n.whyNotReady())
	case wait.refuses:
		return errors.New(wait.reason)
	default:
		return fmt.Errorf("%w: %s", replica.ErrWaiting, cmp.Or(wait.reason, "the nodes are finding each other"))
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

func (b *bootstrapState) currentOrder() (ordered, forced bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.orders > 0, b.forced > 0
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
	isNew = wait.reason != "" && wait.reason != b.wait.reason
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
