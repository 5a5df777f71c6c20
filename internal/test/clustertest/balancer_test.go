package clustertest

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// Clients know only a round-robin balancer. Across a leadership transfer and a failover, locks stay held and tokens
// increase.
func TestBehindLoadBalancer(t *testing.T) {
	t.Parallel()
	addr := servertest.FreeAddr()
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	c := startCluster(t, 3, "CLUSTER_ADVERTISE_CLIENT="+addr)
	servertest.Relay(t, ln, func(n int) servertest.Route { return servertest.Route{Addr: c.ClientAddrs()[n%3]} }) // without health checks
	cl, err := client.New(client.Config{Addrs: []string{addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for _, step := range []struct {
		key string
		do  func()
	}{
		{"transfer", func() { servertest.Run(t, 0, "cluster", "transfer", "--admin-addr="+c.AdminAddrs()) }},
		{"failover", func() { c.AwaitLeader().Kill() }},
	} {
		token := mustAcquireByCLI(t, addr, step.key)
		mustAcquire(t, cl, "before-"+step.key)
		step.do()
		c.AwaitLeader()
		servertest.Run(t, 10, "acquire", step.key, "--wait=0s", "--addr="+addr)
		if last := mustAcquire(t, cl, "after-"+step.key).Token(); last <= token {
			t.Errorf("%s: token %d after %d", step.key, last, token)
		}
	}
}

// Each node crashes in turn, and then leads as soon as it is back, while the balancer still counts it as down.
func TestRollingRebootBehindHAProxy(t *testing.T) {
	haproxy := need.Tool(t, "haproxy")
	t.Parallel()
	front, config := servertest.FreeAddr(), filepath.Join(t.TempDir(), "haproxy.cfg")
	c := startCluster(t, 3, "CLUSTER_ADVERTISE_CLIENT="+front, "MAX_HOLD=1h")
	edits := []string{"10.0.0.9:5225", front}
	for i, n := range c.Nodes {
		edits = append(edits, fmt.Sprint("10.0.0.", i+1), n.Host)
	}
	writeFile(t, config, strings.NewReplacer(edits...).Replace(manual.Blocks(t, "operating/load-balancer.md", "HAProxy", "haproxy")[0]))
	balancer, err := servertest.LaunchAt(front, exec.Command(haproxy, "-db", "-n", "100", "-f", config))
	if err != nil {
		t.Fatal(err)
	}
	defer balancer.Kill()
	cl, err := client.New(client.Config{Addrs: []string{front}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	err = cl.Hold(t.Context(), "job", func(ctx context.Context, _ *client.Ticket) error {
		for _, n := range c.Nodes {
			n.Kill()
			c.Until("the balancer counts "+n.Name+" as down", func() bool { return strings.Contains(balancer.Log.String(), n.Name+" is DOWN") })
			n.Start()
			c.Until(n.Name+" leads", func() bool {
				_, code := servertest.Output(t, "cluster", "transfer", n.Name, "--admin-addr="+c.AdminAddrs())
				return code == 0
			})
			if err := cl.Hold(ctx, n.Name, func(context.Context, *client.Ticket) error { return nil }, client.Wait(time.Minute)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, balancer.Log)
	}
}
