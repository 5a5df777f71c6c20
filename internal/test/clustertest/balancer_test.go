package clustertest

import (
	"io"
	"net"
	"testing"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// balance forwards each connection to the next backend, without health checks.
func balance(ln net.Listener, backends []string) {
	for i := 0; ; i++ {
		front, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer front.Close()
			back, err := net.Dial("tcp", backends[i%len(backends)])
			if err != nil {
				return
			}
			defer back.Close()
			go func() {
				_, _ = io.Copy(back, front)
				_ = back.(*net.TCPConn).CloseWrite()
			}()
			_, _ = io.Copy(front, back)
		}()
	}
}

func TestBehindLoadBalancer(t *testing.T) {
	t.Parallel()
	addr := servertest.FreeAddr()
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	c := started(t, 3, "CLUSTER_ADVERTISE_CLIENT="+addr)
	go balance(ln, c.ClientAddrs())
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
		{"failover", func() { c.Settled().Kill() }},
	} {
		token := acquire(t, addr, step.key)
		lock(t, cl, "before-"+step.key)
		step.do()
		c.Settled()
		servertest.Run(t, 10, "acquire", step.key, "--wait=0s", "--addr="+addr)
		if last := lock(t, cl, "after-"+step.key).Token(); last <= token {
			t.Errorf("%s: token %d after %d", step.key, last, token)
		}
	}
}
