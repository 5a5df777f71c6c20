package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/internal/config/setting"
)

type clusterInitCmd struct {
	nodesFlags
	Force   bool         `help:"Bootstrap although one node of CLUSTER_PEERS is missing, if the others are a quorum. Any locks on it are lost."`
	Timeout setting.Span `default:"2m" range:"1s..1h" placeholder:"DURATION" help:"How long to wait for the nodes, also for the one that is asked. The last order may take some seconds more, so that its result is known."`
}

// initRetryDelay is the pause between two orders, since a node that is still starting refuses a connection at once.
const initRetryDelay = 100 * time.Millisecond

// Run repeats the order to bootstrap until the cluster serves. Each order takes some seconds, and lapses with its request.
func (c *clusterInitCmd) Run(ctx context.Context, p *process) error {
	deadline, shown := time.Now().Add(time.Duration(c.Timeout)), ""
	for {
		err := c.change(ctx, "init", &api.Init{Force: c.Force})
		if err == nil {
			_, err = fmt.Fprintln(p.stdout, "the cluster serves.")
			return err
		}
		why := whyInitWaits(err)
		if why == "" || ctx.Err() != nil || time.Now().After(deadline) {
			return err
		}
		if why != shown {
			shown = why
			fmt.Fprintln(p.stderr, oneLine(shown))
		}
		time.Sleep(initRetryDelay)
	}
}

// whyInitWaits returns why an order that has failed with err is worth repeating, or "" if it is not.
func whyInitWaits(err error) string {
	if _, failed := errors.AsType[*api.ConnectError](err); failed {
		return "waiting for the node's admin endpoint (--admin-addr), which cannot be reached yet"
	}
	if refused, ok := errors.AsType[*api.Refusal](err); ok && refused.Waiting {
		return refused.Error()
	}
	return ""
}
