package main

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"ticketing.example/internal/prepare"
	"ticketing.example/internal/setting"
)

type clusterPrepareCmd struct {
	Dir    setting.Text       `required:"" range:"a directory; created if missing" placeholder:"DIR" help:"Directory for the cluster's files. Keep it: later runs need it."`
	Remove []setting.NodeName `range:"1 to 64 letters, digits and . _ -" sep:"none" placeholder:"NAME" help:"Drop a node. If it is also given as NAME=HOST, prepare its replacement. May be repeated."`
	Renew  bool               `help:"Issue all certificates anew, from the same CAs."`
	Valid  setting.Span       `default:"8760h" range:"1h..87600h" placeholder:"DURATION" help:"Lifetime of new certificates."`
	Nodes  []namedHosts       `arg:"" optional:"" name:"node" range:"NAME=HOST,HOST..., hosts without a port" help:"A node's name and address, and further hosts for its certificates: NAME=HOST,HOST... Nodes of earlier runs stay."`
}

// Run writes the folders, and prints what to do with them.
func (c *clusterPrepareCmd) Run(p *process) error {
	if c.Dir.Value == "" {
		return setting.Refuse("--dir", "", "must be a directory")
	}
	request := prepare.Request{Dir: c.Dir.Value, Renew: c.Renew, Valid: time.Duration(c.Valid), Check: checkPrepared}
	for _, n := range c.Nodes {
		request.Nodes = append(request.Nodes, prepare.Node{Name: n.name, Hosts: n.hosts})
	}
	for _, name := range c.Remove {
		request.Remove = append(request.Remove, string(name))
	}
	result, err := prepare.Run(request)
	var text strings.Builder
	for _, note := range result.Notes {
		fmt.Fprintln(&text, oneLine(note))
	}
	if err == nil {
		c.describe(&text, result)
		c.instruct(&text, result)
	} else if errors.As(err, &prepare.InputError{}) {
		err = settingFailed(err)
	}
	_, unwritten := io.WriteString(p.stdout, text.String())
	return errors.Join(err, unwritten)
}

func (c *clusterPrepareCmd) path(names ...string) string {
	return prepare.Quote(filepath.Join(c.Dir.Value, filepath.Join(names...)))
}

func (c *clusterPrepareCmd) describe(out io.Writer, r *prepare.Result) {
	for _, f := range append(slices.Clone(r.Nodes), r.Client) {
		what := "up to date"
		switch {
		case f.New && f.Settings["CLUSTER_JOIN"] == "true":
			what = "new, joins the running cluster"
		case f.New:
			what = "new"
		case f.Changed != nil:
			what = "changed " + strings.Join(f.Changed, ", ")
		}
		fmt.Fprintf(out, "%s: %s\n", c.path(f.Name), oneLine(what))
	}
	fmt.Fprintf(out, "\nThe secret in %s opens every key: do not give it to teams.\nKeep %s private, and back it up: it has the keys of the CAs.\n",
		c.path(prepare.ClientFolder), c.path())
}

const (
	// Modes travel with the files; owner and group are those of the node.
	installFolder = "tar -C " + prepare.Etc + " -xof - && chgrp -R ticketing " + prepare.Etc
	withSettings  = "set -a; . " + prepare.Etc + "/ticketing.env; "
	checkAsServer = withSettings + "runuser -u ticketing -- ticketing serve --check"
	awaitReady    = `until ticketing status | grep -q ", serving,"; do sleep 1; done`
)

// instruct prints the commands that put the changes into effect.
func (c *clusterPrepareCmd) instruct(out io.Writer, r *prepare.Result) {
	// A member that runs already, if there is one.
	asked := r.Nodes[max(0, slices.IndexFunc(r.Nodes, func(f *prepare.Folder) bool { return !f.New }))]
	on := func(f *prepare.Folder, command string) string {
		return "ssh root@" + f.Hosts[0] + " " + prepare.Quote(command)
	}
	cluster := func(args string) string {
		return on(asked, withSettings+"ticketing cluster "+args)
	}
	unchanged := r.Removed == nil && !slices.ContainsFunc(r.Nodes, func(f *prepare.Folder) bool { return f.Changed != nil })
	var remove, copies, add, start, restart, reload []string
	for _, name := range r.Removed {
		remove = append(remove, cluster("remove "+name))
	}
	for _, f := range r.Nodes {
		if f.New || f.Changed != nil || unchanged {
			copies = append(copies, "tar -C "+c.path(f.Name)+" -cf - . | "+on(f, installFolder))
		}
		switch {
		case f.New || unchanged:
			if f.New && f.Settings["CLUSTER_JOIN"] == "true" {
				add = append(add, cluster("add "+f.Name+" --peer="+f.PeerAddr+" --client="+f.ClientAddr))
			}
			start = append(start, on(f, checkAsServer+" && systemctl enable --now ticketing"))
		case f.NeedsRestart():
			command := checkAsServer + " && systemctl restart ticketing"
			if f.Settings["ADMIN_ADDR"] != "" {
				command += " && " + awaitReady
			}
			restart = append(restart, on(f, command))
		case f.Changed != nil:
			reload = append(reload, on(f, "systemctl reload ticketing"))
		}
	}
	step := func(title string, commands ...string) {
		if commands != nil {
			fmt.Fprintf(out, "\n%s:\n  %s\n", title, strings.Join(commands, "\n  "))
		}
	}
	step("Remove from the cluster. Then, on the old node, run systemctl disable --now ticketing, and empty "+prepare.Etc+" and its data directory", remove...)
	if unchanged {
		step("Nothing has changed. If an earlier change is not installed yet, copy the folders, and restart running nodes one by one", copies...)
		fmt.Fprintln(out, "\ncluster add and cluster remove are printed only once. If cluster status lists other members, run them yourself.")
	} else {
		step("Copy the folders. Each node needs the ticketing package first", copies...)
	}
	step("Restart one by one, each when the one before is ready", restart...)
	step("Reload", reload...)
	step("Add to the cluster", add...)
	step("Check and start. By default, nodes need port 5290 of each other, and clients 5225 and 5270 (HTTP)", start...)
	step("Verify", cluster("status"), fmt.Sprintf("ticketing lock hello --addr=%s --secret-file=%s --tls-ca=%s -- echo it works",
		prepare.Quote(r.Client.Settings["TICKETING_ADDR"]), c.path(prepare.ClientFolder, prepare.SecretsFile), c.path(prepare.ClientFolder, prepare.ClientsCAFile)))
}
