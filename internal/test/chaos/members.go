package chaos

import (
	"context"
	"fmt"
)

// changeMembers adds the spare node to the cluster. If all nodes are members, it removes
// and wipes one, which becomes the spare.
func (c *cluster) changeMembers(ctx context.Context, n *nemesis) (what string, heal func() error, err error) {
	via := n.leader()
	if via == nil {
		via = n.any()
	}
	if spare := c.absent(); spare != nil {
		what = spare.Name + " joins"
		if err := c.control(ctx, via, "add", spare.Name, "--peer", c.peerAddr(spare), "--client", spare.ClientAddr()); err != nil {
			return what + ", refused: " + err.Error(), nil, nil // a refusal is no violation
		}
		c.members[spare.Name] = true
		return what, nil, nil // the nemesis starts every member that is not running
	}
	gone := n.any()
	what = gone.Name + " leaves"
	if err := c.control(ctx, via, "remove", gone.Name); err != nil {
		return what + ", refused: " + err.Error(), nil, nil
	}
	delete(c.members, gone.Name)
	if err := gone.stop(n.timeout(stopTimeout)); err != nil {
		what += fmt.Sprintf(" (%v)", err)
	}
	return what, nil, gone.wipe()
}

// absent returns the node that is not a member, or nil.
func (c *cluster) absent() *node {
	for _, n := range c.nodes {
		if !c.members[n.Name] {
			return n
		}
	}
	return nil
}
