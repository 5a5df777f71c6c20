package main

import (
	"cmp"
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
	Timeout setting.Span `default:"2m" range:"1s..1h" placeholder:"DURATION" help:"How long to wait for the nodes, also for the one that is asked."`
}

// initRetryDelay is the pause between two orders, since a node that is still starting refuses a connection at once.
const initRetryDelay = 100 * time.Millisecond

// Run repeats the order to bootstrap until the cluster serves. Each order takes some seconds, and lapses with its request.
func (c *clusterInitCmd) Run(ctx context.Context, p *process) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(c.Timeout))
	defer cancel()
	var previous error
	shown := ""
	for {
		err := c.change(ctx, "init", &api.Init{Force: c.Force})
		if err == nil {
			_, err = fmt.Fprintln(p.stdout, "the cluster serves.")
			return err
		}
		if ctx.Err() != nil {
			return c.timeoutError(previous, err)
		}
		why := whyInitWaits(err)
		if why == "" {
			return err
		}
		previous = err
		if why != shown {
			shown = why
			fmt.Fprintln(p.stderr, oneLine(shown))
		}
		time.Sleep(initRetryDelay)
	}
}

// timeoutError explains a timeout. last is the error of the order that it has cut short, which names no cause.
// previous is that of the order before, or nil.
func (c *clusterInitCmd) timeoutError(previous, last error) error {
	if _, neverSent := errors.AsType[*api.ConnectError](last); neverSent {
		return cmp.Or(previous, last)
	}
	if _, answered := errors.AsType[*api.Refusal](previous); answered {
		return previous
	}
	return fmt.Errorf("cluster init: the cluster does not serve after %v; `ticketing health` says why", time.Duration(c.Timeout))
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
