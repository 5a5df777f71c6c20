package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"ticketing.example/cmd/ticketing/certs"
	"ticketing.example/internal/config/setting"
)

type certsCmd struct {
	Dir    setting.Text       `default:"certs" range:"a directory; created if missing" placeholder:"DIR" help:"Output directory."`
	Valid  setting.Span       `default:"8760h" range:"1h..87600h" placeholder:"DURATION" help:"Certificate lifetime."`
	Server []namedHosts       `range:"NAME=HOST,HOST..." sep:"none" placeholder:"NAME=HOST,..." help:"Generate a server certificate. May be repeated."`
	Client []setting.NodeName `range:"1 to 64 letters, digits and . _ -" sep:"none" placeholder:"NAME" help:"Generate a client certificate. May be repeated."`
	Nodes  []namedHosts       `arg:"" optional:"" name:"node" range:"NAME=HOST,HOST..., hosts without a port" help:"A node's CLUSTER_NODE_ID, and the hosts that CLUSTER_PEERS has for it: NAME=HOST,HOST..."`
}

// Run creates the requested certificates, and their CA if the directory has none.
func (c *certsCmd) Run(_ context.Context, p *process) error {
	var all []certs.Certificate
	for _, n := range c.Nodes {
		all = append(all, certs.Node(n.name, n.hosts))
	}
	for _, s := range c.Server {
		all = append(all, certs.Server(s.name, s.hosts))
	}
	for _, name := range c.Client {
		all = append(all, certs.Client(string(name)))
	}
	if len(all) == 0 {
		return settingFailed(errors.New("no certificate requested: give a node as NAME=HOST, --server or --client"))
	}
	made, err := certs.Make(c.Dir.Value, all, time.Duration(c.Valid))
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(p.stdout, strings.Join(made, "\n"))
	return err
}

// namedHosts is a flag value of the form NAME=HOST,HOST...
type namedHosts struct {
	name  string
	hosts []string
}

func (n *namedHosts) Decode(ctx *kong.DecodeContext) error {
	return setting.Decode(ctx, func(given, _ string) bool {
		name, hosts, ok := strings.Cut(given, "=")
		n.name, n.hosts = name, setting.List(hosts)
		for i, host := range n.hosts {
			if ip := strings.Trim(host, "[]"); host == "["+ip+"]" && strings.Contains(ip, ":") {
				n.hosts[i] = ip
			}
		}
		return ok && setting.NodeName(name).Valid() && !slices.ContainsFunc(n.hosts, func(host string) bool { return !validHost(host) })
	})
}

// validHost reports whether host is an IP address or a valid DNS name.
func validHost(host string) bool {
	if net.ParseIP(host) != nil {
		return true
	}
	if host == "" || len(host) > 253 {
		return false
	}
	for _, label := range strings.Split(host, ".") {
		if label == "" || len(label) > 63 || label[0] == '-' ||
			strings.Trim(label, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_") != "" {
			return false
		}
	}
	return true
}
