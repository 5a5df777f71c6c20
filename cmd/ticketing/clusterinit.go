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
	Force   bool         `help:"Bootstrap with only a quorum of CLUSTER_PEERS. Any locks on the missing nodes are lost."`
	Timeout setting.Span `default:"2m" range:"1s..1h" placeholder:"DURATION" help:"How long to wait for missing nodes."`
}

// Run repeats the order to bootstrap until the cluster serves. Each order takes some seconds, and lapses with its request.
func (c *clusterInitCmd) Run(ctx context.Context, p *process) error {
	deadline, shown := time.Now().Add(time.Duration(c.Timeout)), ""
	for {
		err := c.change(ctx, "init", &api.Init{Force: c.Force})
		if err == nil {
			_, err = fmt.Fprintln(p.stdout, "the cluster serves.")
			return err
		}
		refused, ok := errors.AsType[*api.Refusal](err)
		if !ok || !refused.Waiting || time.Now().After(deadline) {
			return err
		}
		if refused.Error() != shown {
			shown = refused.Error()
			fmt.Fprintln(p.stderr, oneLine(shown))
		}
	}
}
