package main

import (
	"errors"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/alecthomas/kong"

	"ticketing.example/cmd/ticketing/apply"
	"ticketing.example/cmd/ticketing/apply/host"
	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/internal/config/setting"
)

type clusterInstallCmd struct {
	Dir   setting.Text `range:"a directory" placeholder:"DIR" help:"A copy of this node's folder, such as prod/n1."`
	Stdio bool         `help:"For cluster apply, which sends the folder and the steps on standard input."`
	applyFlags
}

// Run makes this host match the node's folder that cluster prepare wrote: it installs the files, and starts,
// reloads or restarts the service. With --stdio it is instead the remote end of cluster apply.
func (c *clusterInstallCmd) Run(p *process, command *kong.Context) error {
	commands := command.Model.Children
	// The agent performs the steps on this host.
	agent := host.New(variablesOf(commands[slices.IndexFunc(commands, func(n *kong.Node) bool { return n.Name == "serve" })]))
	defer agent.Close()
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) // a lost ssh connection must not abort a restart halfway
	if c.Stdio {
		return apply.Serve(agent, p.stdin, p.stdout, agent.ShowAlive)
	}
	if c.Dir.Value == "" {
		return &setting.Error{Name: "--dir", Problem: "is missing: must be a copy of this node's folder, such as prod/n1"}
	}
	bundle, err := prepare.ReadBundle(c.Dir.Value)
	if err != nil {
		return settingFailed(err)
	}
	if os.Geteuid() != 0 {
		return errors.New("cluster install must run as root")
	}
	defer apply.Every(apply.Heartbeat, agent.ShowAlive)() // shows other runs that this one is alive
	node := bundle.Node()
	return c.run(p, apply.Config{
		Wanted:  plan.Wanted{Nodes: []plan.Node{node}, LocalOnly: true, Revisions: bundle.Manifest.Revisions, Bootstrapped: bundle.Manifest.Bootstrapped},
		Bundles: map[string]*prepare.Bundle{node.Name: bundle},
		Connect: func(string) (apply.Agent, error) { return agent, nil },
	})
}
