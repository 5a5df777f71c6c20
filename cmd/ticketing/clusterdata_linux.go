package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"ticketing.example/cluster"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/config/setting"
	"ticketing.example/internal/statedir"
)

// clusterDataCommands work on the files of the node that they run on.
type clusterDataCommands struct {
	Install clusterInstallCmd `cmd:"" help:"Make this host match one node's folder: check, install, and start, reload or restart."`
	Import  clusterImportCmd  `cmd:"" help:"Prepare a new cluster with the tokens and locks of a stopped single node."`
	Recover clusterRecoverCmd `cmd:"" help:"Rebuild a cluster that has lost its quorum for good, from one node's data."`
}

type clusterDataFlags struct {
	ClusterDataDir setting.Text `env:"CLUSTER_DATA_DIR" required:"" range:"a directory" placeholder:"DIR" help:"Data directory of this node."`
}

type clusterImportCmd struct {
	StateDir setting.Text `env:"STATE_DIR" required:"" range:"a directory" placeholder:"DIR" help:"State of the stopped single node, or a copy of it."`
	clusterDataFlags
	ClusterNodeID setting.NodeName `name:"cluster-node-id" env:"CLUSTER_NODE_ID" required:"" range:"1 to 64 letters, digits and . _ -" placeholder:"NAME" help:"Name of this node."`
	ClusterPeers  setting.Text     `env:"CLUSTER_PEERS" required:"" range:"NAME=host:port, comma-separated" placeholder:"NAME=HOST:PORT,..." help:"Members of the new cluster."`
	ClusterName   setting.NodeName `env:"CLUSTER_NAME" default:"ticketing" range:"1 to 64 letters, digits and . _ -" placeholder:"NAME" help:"Name of the new cluster."`
}

// Run seeds the data directory of a new cluster's first node with a single node's tokens and locks. The
// single node's state stays, marked as imported.
func (c *clusterImportCmd) Run(p *process) error {
	peers, err := cluster.ParsePeers(c.ClusterPeers.Value)
	if err != nil {
		return settingFailed(err)
	}
	if _, err := os.Stat(c.StateDir.Value); err != nil { // opening would create it
		return fmt.Errorf("STATE_DIR: %w", err)
	}
	dir, err := statedir.OpenForImport(c.StateDir.Value)
	if err != nil {
		return err
	}
	defer dir.Close()
	dir.RuntimeDir = runtimeDir(p.environ)
	var seed state.Seed
	plan, found, err := dir.Read(func(l statedir.Lock) {
		lease := time.Duration(l.Lease) * time.Second
		seed.Holds = append(seed.Holds, state.Held{Key: string(l.Key), Token: l.Token, Lease: lease, Ends: lease, Terms: l.Terms})
	})
	if err != nil {
		return err
	}
	if !found {
		return fmt.Errorf("%s has no state of a single node: name its STATE_DIR, or start the cluster with FIRST_TOKEN", c.StateDir.Value)
	}
	seed.Counter, seed.Pause = plan.Tokens, plan.Pause
	cfg := cluster.Config{Node: string(c.ClusterNodeID), Cluster: string(c.ClusterName), Peers: peers, Dir: c.ClusterDataDir.Value}
	if err := dir.Import(func() error { return cluster.Import(cfg, seed) }); err != nil {
		return err
	}
	_, err = fmt.Fprintf(p.stdout, "%sStart %s, and the other nodes with empty data directories. Never start the single node again.\n",
		describeSeed(len(seed.Holds), seed.Counter, seed.Pause), cfg.Node)
	return err
}

type clusterRecoverCmd struct {
	clusterDataFlags
	MaxHold    setting.Span  `env:"MAX_HOLD" default:"0s" range:"0s..87600h" placeholder:"DURATION" help:"The cluster's MAX_HOLD, if higher than the data directory has recorded."`
	Pause      *setting.Span `shown:"250s or MAX_HOLD, whichever is longer" range:"0s..87600h" placeholder:"DURATION" help:"How long no key is granted. Must cover every lease that may still run."`
	FirstToken setting.Count `env:"FIRST_TOKEN" range:"1..9000000000000000000" placeholder:"N" help:"Lower bound for the next token."`

	SuccessorLost bool `help:"Accept data of a cluster that an earlier recovery has replaced. Only if all data of the newer cluster is lost."`
}

// Run rewrites the data directory, and prints the next steps.
func (c *clusterRecoverCmd) Run(ctx context.Context, p *process) error {
	cfg := cluster.Config{Dir: c.ClusterDataDir.Value, MaxHold: time.Duration(c.MaxHold), FirstToken: uint64(c.FirstToken)}
	recoverData := cluster.Recover
	if c.SuccessorLost {
		recoverData = cluster.RecoverReplaced
	}
	r, err := recoverData(ctx, cfg, (*time.Duration)(c.Pause))
	if err != nil {
		return fmt.Errorf("cluster recover: %w", err)
	}
	text := describeSeed(r.Holds, r.Counter, r.Pause) + fmt.Sprintf("The old data is in %s.\nStart %s with this directory.\n", r.Backup, r.Node)
	if len(r.Others) > 0 {
		text += fmt.Sprintf("Start %s with empty data directories, never with their old data.\n", strings.Join(r.Others, ", "))
	}
	_, err = fmt.Fprint(p.stdout, text)
	return err
}

func describeSeed(holds int, counter uint64, pause time.Duration) string {
	text := fmt.Sprintf("Locks carried over: %d. Tokens continue above %d.\n", holds, counter)
	if pause > 0 {
		text += fmt.Sprintf("No key is granted for %v after the start, because clients may hold other locks. "+
			"Wait for the pause to end; only if no client still works under a lock, `ticketing resume` cancels the pause.\n", pause)
	}
	return text
}
