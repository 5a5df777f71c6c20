package cluster

import (
	"errors"
	"time"

	"ticketing.example/cluster/internal/removal"
)

// A node learns of its removal from a peer's hello, or from its own log. Package removal says why it may not stop at once.

// errRemoved stops a node that was removed from the cluster.
var errRemoved = errors.New("this node was removed from the cluster; to add it again: move CLUSTER_DATA_DIR away, " +
	"`ticketing cluster add`, and start it with CLUSTER_JOIN=true")

// noteRemoved records that this node's removal is committed. Any goroutine may call it.
func (n *Node) noteRemoved() {
	if n.removedAt.CompareAndSwap(nil, new(time.Now())) {
		n.log.Info("this node is no longer a member, and exits once the others know that", "at_most", removal.MaxWait.String())
	}
}

// maybeStopAsRemoved stops a removed node whose vote is no longer needed.
func (l *links) maybeStopAsRemoved() {
	n := l.node
	removedAt := n.removedAt.Load()
	if removedAt == nil {
		return
	}
	var voters removal.Voters
	v := n.view.Load()
	for _, id := range v.Voters {
		m, _ := v.member(id)
		switch p := l.known[m.Name]; {
		case id == n.id:
		case p == nil || !l.answers(p):
			voters.Silent++
		case l.infoOf(p).hasMember(n.id):
			voters.Unaware++
		default:
			voters.Aware++
		}
	}
	if removal.MayStop(voters, time.Since(*removedAt)) {
		n.stop(errRemoved)
	}
}
