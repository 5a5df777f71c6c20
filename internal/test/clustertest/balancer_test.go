package clustertest

import (
	"net"
	"testing"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

func TestBehindLoadBalancer(t *testing.T) {
	t.Parallel()
	addr := servertest.FreeAddr()
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	c := started(t, 3, "CLUSTER_ADVERTISE_CLIENT="+addr)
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
		token := acquire(t, addr, step.key)
		lock(t, cl, "before-"+step.key)
		step.do()
		c.AwaitLeader()
		servertest.Run(t, 10, "acquire", step.key, "--wait=0s", "--addr="+addr)
		if last := lock(t, cl, "after-"+step.key).Token(); last <= token {
			t.Errorf("%s: token %d after %d", step.key, last, token)
		}
	}
}
