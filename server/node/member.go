package node

import (
	"context"
	"errors"
	"time"

	"ticketing.example/cluster"
	"ticketing.example/internal/replica"
)

// leadershipTransferTimeout is how long a leader waits for another member to take over. A draining node then
// exits anyway, and the others elect a leader.
const leadershipTransferTimeout = 3 * time.Second

// memberConfig returns the cluster configuration, plus the admin and TLS settings that members compare with
// each other.
func (c *Config) memberConfig() cluster.Config {
	member := *c.Cluster
	switch {
	case c.Admin == nil:
	case c.AdminPrivate:
		member.AdminRequireToken = "true"
	default:
		member.AdminRequireToken = "false"
	}
	switch {
	case c.TLS.ClientCA.Given:
		member.ClientTLS = "mutual"
	case c.TLS.Cert.Given:
		member.ClientTLS = "on"
	default:
		member.ClientTLS = "off"
	}
	return member
}

// startMember runs the cluster member, if there is one, until stop is called. stop waits until it has closed
// its sockets, but not for its disk (memberEnded). An earlier error is sent to failed.
func (n *node) startMember(ctx context.Context) (failed <-chan error, stop func()) {
	errs := make(chan error, 1)
	if n.member == nil {
		return errs, func() {}
	}
	// The member outlives ctx, because the Raft log must still commit what the server decides during the drain.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	n.memberEnded = make(chan struct{})
	go func() {
		defer close(n.memberEnded)
		_ = n.member.Run(ctx, n.server) // AwaitDisconnect returns the same error earlier
	}()
	disconnected := make(chan struct{})
	go func() {
		defer close(disconnected)
		if err := n.member.AwaitDisconnect(); err != nil && ctx.Err() == nil {
			errs <- err
		}
	}()
	return errs, func() { cancel(); <-disconnected }
}

// transferLeadership hands leadership to another member if this node is the leader, so that clients find a
// new leader without waiting for an election timeout.
func (n *node) transferLeadership() {
	if n.member == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), leadershipTransferTimeout)
	defer cancel()
	start := time.Now()
	err := n.member.Transfer(ctx, "")
	if errors.Is(err, replica.ErrNotLeader) {
		return
	}
	if err != nil {
		n.log.Warn("leadership transfer failed: the others elect a leader after this node exits", "error", err)
		return
	}
	n.log.Info("leadership transferred", "took", time.Since(start))
}
