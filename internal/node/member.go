package node

import (
	"context"
	"errors"
	"time"

	"ticketing.example/cluster"
	"ticketing.example/cluster/replica"
)

// leadershipTransferTimeout is how long a node that ends waits for another to take the lead. After
// that it ends anyway, and the others elect a leader.
const leadershipTransferTimeout = 3 * time.Second

// memberConfig adds the settings that are not the cluster's own, and that members compare.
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

// startMember runs the node's part in the cluster until leave is called, which
// returns when it has ended. An error that ends it before is sent to failed.
func (n *node) startMember(ctx context.Context) (failed <-chan error, stop func()) {
	errs := make(chan error, 1)
	if n.member == nil {
		return errs, func() {}
	}
	// It does not end with ctx, because the log has to confirm the decisions of the drain.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := n.member.Run(ctx, n.server); err != nil && ctx.Err() == nil {
			errs <- err
		}
	}()
	return errs, func() { cancel(); <-ended }
}

// transferLeadership gives the lead away before a node that leads ends, so that clients
// find another leader at once and not after an election.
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
