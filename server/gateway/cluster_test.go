package gateway

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// insist repeats an acquire that an election has disturbed.
func (c *caller) insist(body string) (a answer) {
	c.t.Helper()
	if !servertest.Until(func() bool { a = c.post(c.t.Context(), "acquire", body); return a.Code == "ok" }) {
		c.t.Fatalf(`acquire %s: the last attempt's code is %q (%s), want "ok"`, body, a.Code, a.Detail)
	}
	return a
}

func TestFailoverBehindHAProxy(t *testing.T) { testFailoverBehind(t, "haproxy") }
func TestFailoverBehindNginx(t *testing.T)   { testFailoverBehind(t, "nginx") }

func testFailoverBehind(t *testing.T, proxy string) {
	cluster, c := startBehind(t, proxy)
	leader := cluster.AwaitLeader()
	held := c.insist(`{"key":"held","lease_seconds":250}`)
	for range cluster.Nodes {
		_, disconnect := c.queue(`{"key":"held","wait_seconds":600}`)
		awaitWaiters(t, leader.Server, "held", 1)
		disconnect()
		awaitWaiters(t, leader.Server, "held", 0)
	}

	var grants, lastToken atomic.Uint64
	var workers sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer workers.Wait()
	defer stop()
	for range 6 {
		workers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
				sent := time.Now()
				a := c.post(ctx, "acquire", `{"key":"k","wait_seconds":20,"lease_seconds":2}`)
				valid := func() bool { return time.Since(sent).Milliseconds() < a.ValidMillis }
				if !valid() {
					continue
				}
				before := lastToken.Swap(a.Token)
				time.Sleep(time.Millisecond)
				if after := lastToken.Load(); (before >= a.Token || after > a.Token) && valid() {
					t.Errorf("token %d was held between %d and %d", a.Token, before, after)
				}
				grants.Add(1)
				c.post(ctx, "release", fmt.Sprintf(`{"key":"k","token":"%d"}`, a.Token))
			}
		})
	}
	cluster.Until("grants", func() bool { return grants.Load() > 50 })
	cluster.AwaitLeader().Kill()
	before := grants.Load()
	cluster.Until("grants after the failover", func() bool { return grants.Load() > before+50 })
	c.want("timeout", "acquire", `{"key":"held"}`)
	c.want("ok", "release", `{"key":"held","token":"%d"}`, held.Token)
}

// No gateway could connect as a client here: the secrets differ, and nothing listens at the advertised address.
func TestEveryNodeAnswersInASecuredCluster(t *testing.T) {
	t.Parallel()
	ca, peers := servertest.NewCA(t), servertest.NewCA(t)
	cert := ca.Issue("server")
	cluster := servertest.NewCluster(t, 3, "TLS_CERT_FILE="+cert.CertFile, "TLS_KEY_FILE="+cert.KeyFile, "TLS_CLIENT_CA_FILE="+ca.File,
		"CLUSTER_TLS_CA_FILE="+peers.File, "CLUSTER_ADVERTISE_CLIENT="+servertest.FreeAddr(), "MAX_CONNECTIONS=1")
	callers := map[*servertest.Node]*caller{}
	for _, n := range cluster.Nodes {
		template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.ParseIP(n.Host)}}
		template.Subject.CommonName = n.Name
		own, addr := peers.Sign(template), servertest.FreeAddr()
		n.Start("HTTP_ADDR="+addr, "AUTH_SECRET="+n.Name, "CLUSTER_TLS_CERT_FILE="+own.CertFile, "CLUSTER_TLS_KEY_FILE="+own.KeyFile)
		callers[n] = newCaller(t, addr)
		callers[n].useTLS(ca, ca.Issue("app").Certificate)
		callers[n].header.Set("Authorization", "Bearer "+n.Name)
	}
	for range 2 {
		leader := cluster.AwaitLeader()
		for _, c := range callers {
			c.insist(`{"key":"k","shared":true}`)
		}
		cluster.Run("transfer", cluster.Follower(leader).Name)
	}
	leader := cluster.AwaitLeader()
	follower := cluster.Follower(leader)
	callers[follower].insist(`{"key":"before"}`)
	leader.Signal(syscall.SIGSTOP)
	callers[follower].insist(`{"key":"after"}`)
	leader.Kill()
	cluster.Follower(follower).Kill()
	cluster.Until("no leader", func() bool { return follower.Status().Leader == "" })
	callers[follower].want("unavailable", "acquire", `{"key":"alone","wait_seconds":1}`)
}
