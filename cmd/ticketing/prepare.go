package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/internal/config/setting"
)

type clusterPrepareCmd struct {
	Dir    setting.Text       `required:"" range:"a directory; created if missing" placeholder:"DIR" help:"Directory for the cluster's files. Keep it: later runs need it."`
	Remove []setting.NodeName `range:"1 to 64 letters, digits and . _ -" sep:"none" placeholder:"NAME" help:"Drop a node. If it is also given as NAME=HOST, prepare its replacement. May be repeated."`
	Renew  bool               `help:"Issue all certificates anew, from the same CAs."`
	Valid  setting.Span       `default:"8760h" range:"1h..87600h" placeholder:"DURATION" help:"Lifetime of new certificates."`
	Nodes  []namedHosts       `arg:"" optional:"" name:"node" range:"NAME=HOST,HOST..., hosts without a port" help:"A node's name and address, and further hosts for its certificates: NAME=HOST,HOST... Nodes of earlier runs stay."`
}

// Run writes one folder per node, with its settings, certificates and secrets, and prints the next steps.
func (c *clusterPrepareCmd) Run(p *process) error {
	request := prepare.Request{Dir: c.Dir.Value, Renew: c.Renew, Valid: time.Duration(c.Valid)}
	for _, n := range c.Nodes {
		request.Nodes = append(request.Nodes, prepare.Node{Name: n.name, Hosts: n.hosts})
	}
	for _, name := range c.Remove {
		request.Remove = append(request.Remove, string(name))
	}
	return withPrepared(p, request, func(result *prepare.Result) error {
		if err := result.Save(); err != nil {
			return err
		}
		var text strings.Builder
		c.describe(&text, result)
		_, err := io.WriteString(p.stdout, text.String())
		return err
	})
}

// withPrepared computes the folders of a cluster's directory, and passes them to use while it holds the
// directory's lock. No folder changes unless use saves the result, but the sources may (see prepare.Run).
func withPrepared(p *process, request prepare.Request, use func(*prepare.Result) error) error {
	if request.Dir == "" {
		return setting.Refuse("--dir", "", "must be a directory")
	}
	unlock, err := prepare.Lock(request.Dir)
	if err != nil {
		return err
	}
	defer unlock()
	request.Check = checkPrepared
	result, err := prepare.Run(request)
	for _, note := range result.Notes {
		fmt.Fprintln(p.stdout, oneLine(note))
	}
	if errors.As(err, &prepare.InputError{}) {
		return settingFailed(err)
	} else if err != nil {
		return err
	}
	noteRemovedSettings(p.stdout, result.Nodes)
	noteMistypedGroups(p.stdout, result.Nodes)
	return errors.Join(use(result), result.Close())
}

func noteRemovedSettings(out io.Writer, nodes []*prepare.Folder) {
	for _, name := range slices.Sorted(maps.Keys(removedSettings)) {
		isSet := func(f *prepare.Folder) bool { return f.Settings[name] != "" }
		if slices.ContainsFunc(nodes, isSet) {
			fmt.Fprintf(out, "warning: %s no longer exists, and is ignored: %s\n", name, removedSettings[name])
		}
	}
}

// noteMistypedGroups prints the warnings on KEY_GROUPS, which the operator would otherwise find only in the nodes' logs.
func noteMistypedGroups(out io.Writer, nodes []*prepare.Folder) {
	if len(nodes) == 0 {
		return
	}
	groups, _ := parseKeyGroups(nodes[0].Settings["KEY_GROUPS"]) // all nodes have this value, and checkPrepared reports its errors
	for _, prefix := range mistypedPrefixes(groups) {
		fmt.Fprintf(out, "warning: the prefix %q in %s\n", prefix, mistypedGroupWarning)
	}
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
	for _, removal := range r.Wanted().Removals {
		if removal.ID == "" {
			fmt.Fprintf(out, "\napply has never seen %s at %s. If it never was a member, as with a mistyped address, leave that host alone. Otherwise:",
				removal.Name, removal.Peer)
		}
		fmt.Fprintf(out, "\nThe member %s at %s is to be removed%s.\n", removal.Name, removal.Peer, adviseOnRemoval(r, removal))
	}
	fmt.Fprintf(out, "\nEach node needs the ticketing package, and by default ports 5290 and 5225 of the others. Clients need 5225 and 5270 (HTTP).\n"+
		"To make the nodes match the directory, over ssh:\n  ticketing cluster apply --dir=%s\n", c.path())
	if !r.Wanted().Bootstrapped {
		fmt.Fprintln(out, "To set up a new cluster, add --init, this once.")
	}
}

// adviseOnRemoval returns the rest of the sentence that announces a member's removal. It never advises to
// erase the configuration of a host that will still be a node.
func adviseOnRemoval(r *prepare.Result, removal plan.Removal) string {
	host, _, _ := net.SplitHostPort(removal.Peer)
	switch {
	case slices.ContainsFunc(r.Wanted().Nodes, func(n plan.Node) bool { return n.Name == removal.Name && n.MayStay }):
		return ", unless the host of " + removal.Name + " still has its data"
	case slices.ContainsFunc(r.Nodes, func(f *prepare.Folder) bool { return slices.Contains(f.Hosts, host) }):
		return ". Its replacement is on the same host: before you apply, run systemctl stop ticketing there, and empty its data directory, " +
			"but only if the other members serve, or you have recovered the cluster on another node; " +
			"without a recovery, empty no second member before this one is replaced, or the quorum can be lost"
	}
	return ". Afterwards, run systemctl disable --now ticketing there, and empty " + prepare.Etc + " and its data directory, unless a new node is on that host"
}
