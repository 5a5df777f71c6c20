package ping

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func at(addrs ...string) Config { return Config{Client: client.Config{Addrs: addrs}, Lease: Lease} }

// finds compares the verdict, followed by the cause of each address.
func finds(t *testing.T, cfg Config, want string) *Result {
	t.Helper()
	result := Run(t.Context(), cfg)
	got := string(result.Verdict) + ":"
	for _, a := range result.Addresses {
		got += " " + map[bool]string{true: "ok"}[a.OK] + string(a.Cause)
	}
	result.WriteTable(t.Output())
	if got != want {
		t.Errorf("%q, want %q", got, want)
	}
	return result
}

func relay(t *testing.T, route func(n int) servertest.Route) string {
	ln := servertest.Listen(t)
	servertest.Relay(t, ln, route)
	return ln.Addr().String()
}

func TestSingleNodes(t *testing.T) {
	t.Parallel()
	one, other, down := servertest.Start(t), servertest.Start(t), servertest.FreeAddr()
	finds(t, at(one.Client), "ok: ok")
	finds(t, at(down, one.Client), "warning: connection ok")
	finds(t, at(down), "critical: connection")
	if r := Run(t.Context(), at(one.Client, other.Client)); r.Verdict != "critical" || len(r.with(causeIndependent)) != 1 {
		t.Errorf("two servers: %+v", r)
	}
	if keys := one.Metrics()["ticketing_keys"] + other.Metrics()["ticketing_keys"]; keys != 0 {
		t.Errorf("%v keys are left", keys)
	}
}

func TestAPauseAfterACrashIsNoProof(t *testing.T) {
	t.Parallel()
	crashed := servertest.Start(t, "STATE_DIR="+servertest.StateDir(t))
	servertest.Run(t, 0, "acquire", "k", "--lease=250s", "--addr="+crashed.Client)
	crashed.CrashHost()
	crashed = crashed.Restart()
	finds(t, at(crashed.Client), "critical: unavailable")
	finds(t, at(crashed.Client, servertest.Start(t).Client), "warning: unavailable ok")
}

// The second address leads to the same server, but only once the lock has expired.
func TestAnExpiredLockIsNoProof(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	late := relay(t, func(int) servertest.Route {
		return servertest.Route{Addr: s.Client, Drops: func(data []byte, toServer bool) bool {
			if toServer && bytes.Contains(data, []byte("ping:")) {
				time.Sleep(1100 * time.Millisecond)
			}
			return false
		}}
	})
	cfg := at(s.Client, late)
	cfg.Lease = time.Second
	r := Run(t.Context(), cfg)
	if r.Independent {
		t.Errorf("Independent is true, want false; summary: %s", r.Summary)
	}
	if r.Released {
		t.Errorf("Released is true, want false for an expired lock; summary: %s", r.Summary)
	}
	if a := r.Addresses[1]; a.Cause != causeUnverified {
		t.Errorf("the late address fails with the cause %q (%s), want %q", a.Cause, a.Error, causeUnverified)
	}
}

// The first connection tries the address, and the second takes the lock. The third, which would inspect it, cancels the check.
func TestACanceledCheckReleasesItsLock(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	watched := relay(t, func(n int) servertest.Route {
		return servertest.Route{Addr: s.Client, Drops: func(data []byte, toServer bool) bool {
			if n == 2 {
				cancel()
			}
			return n == 2
		}}
	})
	if r := Run(ctx, at(watched)); r.Locked && !r.Released {
		t.Errorf("the cancelled check still holds its lock, want it released; summary: %s", r.Summary)
	}
}

// The first acquire is so slow that the second address has its turn meanwhile.
func TestOnlyOneLockIsTaken(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	slow := func() string {
		return relay(t, func(int) servertest.Route { return servertest.Route{Addr: s.Client, Delay: headStart} })
	}
	Run(t.Context(), at(slow(), slow()))
	if grants := s.Metrics()[`ticketing_acquires_total{result="granted"}`]; grants > 1 {
		t.Errorf("%v grants", grants)
	}
}

const secret = "the-secret-of-the-billing-team"

// billingTeam returns the setting for one user, who has the secret and the prefix billing/.
func billingTeam(t *testing.T, limits string) string {
	dir := t.TempDir()
	os.WriteFile(dir+"/secret", []byte(secret), 0o600)
	os.WriteFile(dir+"/access.toml", []byte("[users.billing]\nsecret_file = 'secret'\nprefixes = ['billing/']\n"+limits), 0o600)
	return "ACCESS_FILE=" + dir + "/access.toml"
}

func TestCredentials(t *testing.T) {
	t.Parallel()
	ca := servertest.NewCA(t)
	cert := ca.Issue("server")
	s := servertest.Start(t, billingTeam(t, ""), "TLS_CERT_FILE="+cert.CertFile, "TLS_KEY_FILE="+cert.KeyFile)
	trusting, foreign := &tls.Config{RootCAs: ca.Pool}, &tls.Config{RootCAs: servertest.NewCA(t).Pool}
	for _, c := range []struct {
		tls                  *tls.Config
		secret, prefix, want string
	}{
		{trusting, secret, "billing/" + strings.Repeat("k", MaxKeyPrefix-8), "ok: ok"},
		{trusting, "\ufeff" + secret, "billing/", "ok: ok"},
		{trusting, secret, "", "critical: permission"},
		{trusting, "wrong", "billing/", "critical: secret"},
		{trusting, "", "billing/", "critical: secret"},
		{foreign, secret, "billing/", "critical: certificate"},
		{nil, "", "billing/", "critical: certificate"},
	} {
		cfg := at(s.Client)
		cfg.Client.TLS, cfg.Client.Secret, cfg.KeyPrefix = c.tls, []byte(c.secret), c.prefix
		finds(t, cfg, c.want)
	}
}

func TestFailovers(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	leader := c.StartAll()
	followerAndLeader := func() Config { return at(c.Follower(leader).ClientAddr(), leader.ClientAddr()) }
	finds(t, at(c.ClientAddrs()...), "ok: ok ok ok")
	leader.Kill()
	finds(t, followerAndLeader(), "warning: ok connection")
	leader.Start()
	leader = c.AwaitLeader()
	servertest.Pause(t, leader.Pid())
	finds(t, followerAndLeader(), "warning: ok connection")
}

// A follower would take a client ID that returns for a stranded client.
func TestNoClientReturnsToAFollower(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	unreachable := servertest.FreeAddr()
	notice := []byte("L" + unreachable)
	c := servertest.NewCluster(t, 2, "CLUSTER_ADVERTISE_CLIENT="+unreachable)
	follower := c.Follower(c.StartAll())
	var mu sync.Mutex
	hellos := map[string]int{}
	watched := relay(t, func(int) servertest.Route {
		return servertest.Route{Addr: follower.ClientAddr(), Drops: func(data []byte, toServer bool) bool {
			mu.Lock()
			defer mu.Unlock()
			// During a cut, a follower waits for the hello before it names the leader. Keep-alives replace that notice.
			copy(data, bytes.ReplaceAll(data, notice, bytes.Repeat([]byte("\n"), len(notice))))
			if before, _, isHello := bytes.Cut(data, []byte("watched")); toServer && isHello {
				hellos[string(before)]++
			}
			return false
		}}
	})
	cfg := at(watched)
	cfg.Client.Name = "watched"
	finds(t, cfg, "critical: redirect")
	mu.Lock()
	defer mu.Unlock()
	if len(hellos) < 2 {
		t.Errorf("%d client IDs", len(hellos))
	}
	for hello, times := range hellos {
		if times > 1 {
			t.Errorf("%q came %d times", hello, times)
		}
	}
}

func TestBehindABalancer(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for name, choose := range balancers() {
		t.Run(name, func(t *testing.T) {
			c := servertest.NewCluster(t, 5)
			balancer := balance(t, choose, c.ClientAddrs()...)
			c.Settings = []string{"CLUSTER_ADVERTISE_CLIENT=" + balancer}
			c.StartAll()
			for range 5 {
				if !finds(t, at(balancer), "ok: ok").Released {
					t.Error("the key is left")
				}
			}
		})
	}
}

// balancers returns the ways to choose a server for connection n. To one client among many, round-robin looks random.
func balancers() map[string]func(n int) int {
	random := rand.New(rand.NewPCG(1, 4))
	return map[string]func(int) int{
		"round-robin": func(n int) int { return n },
		"random":      func(int) int { return random.Int() },
	}
}

func balance(t *testing.T, choose func(n int) int, servers ...string) string {
	return relay(t, func(n int) servertest.Route { return servertest.Route{Addr: servers[choose(n)%len(servers)]} })
}

func TestIndependentServersBehindABalancer(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	one, other := servertest.Start(t), servertest.Start(t)
	for name, choose := range balancers() {
		balancer, found := balance(t, choose, one.Client, other.Client), 0
		for range 100 {
			if r := Run(t.Context(), at(balancer)); r.Independent && r.Verdict == "critical" {
				found++
			}
		}
		if found < 95 {
			t.Errorf("%s: %d of 100 checks have found them", name, found)
		}
	}
	if keys := one.Metrics()["ticketing_keys"] + other.Metrics()["ticketing_keys"]; keys != 0 {
		t.Errorf("%v keys are left", keys)
	}
}

// A refused connection would fire TicketingConnectionsRefused. All addresses lead to one server, as to a leader.
func TestATeamWithFewConnections(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, billingTeam(t, "max_connections = 12"))
	nearby := func() string {
		return relay(t, func(int) servertest.Route { return servertest.Route{Addr: s.Client, Delay: 10 * time.Millisecond} })
	}
	cfg := at(nearby(), nearby(), nearby())
	cfg.Client.Secret, cfg.KeyPrefix = []byte(secret), "billing/"
	finds(t, cfg, "ok: ok ok ok")
	if refused := s.Metrics()[`ticketing_refusals_total{reason="connections"}`]; refused != 0 {
		t.Errorf("%v connections were refused", refused)
	}
}

// silentRelay returns an address that never answers, and whether it was dialed after the server's first grant.
func silentRelay(t *testing.T, s *servertest.Server) (addr string, dialedUnderLock *atomic.Bool) {
	dialedUnderLock = new(atomic.Bool)
	addr = relay(t, func(int) servertest.Route {
		if s.Metrics()[`ticketing_acquires_total{result="granted"}`] > 0 {
			dialedUnderLock.Store(true)
		}
		return servertest.Route{Addr: s.Client, Drops: func([]byte, bool) bool { return true }}
	})
	return addr, dialedUnderLock
}

func TestNoLockIsHeldWhileAnAddressIsSilent(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	silent, dialedUnderLock := silentRelay(t, s)
	cfg := at(s.Client, silent)
	cfg.slowAfter = 4 * time.Second // a busy machine must not look like a slow link
	finds(t, cfg, "warning: ok connection")
	if dialedUnderLock.Load() {
		t.Error("the silent address was tried after the lock was taken")
	}
}

// The check would otherwise have no time left for its release, which alone proves that servers are independent.
func TestASlowCheckLocksBeforeASilentAddressTimesOut(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	silent, dialedUnderLock := silentRelay(t, s)
	slowAtFirst := relay(t, func(n int) servertest.Route {
		return servertest.Route{Addr: s.Client, Drops: func([]byte, bool) bool { return n == 0 }}
	})
	if !finds(t, at(slowAtFirst, silent, servertest.FreeAddr()), "warning: ok connection connection").Released {
		t.Error("the key is left")
	}
	if !dialedUnderLock.Load() {
		t.Error("the check waited for the silent address before it took the lock")
	}
}

func TestEachIPAddressOfAName(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	dns, err := servertest.StartDNS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer dns.Close()
	c, ca := servertest.NewCluster(t, 3), servertest.NewCA(t)
	for i, n := range c.Nodes {
		cert := ca.Sign(&x509.Certificate{
			DNSNames: []string{[]string{"locks.test", "locks.test", "other.test"}[i]}, IPAddresses: []net.IP{net.ParseIP(n.Host)},
			NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour),
		})
		n.Start("TLS_CERT_FILE="+cert.CertFile, "TLS_KEY_FILE="+cert.KeyFile)
	}
	c.AwaitLeader()
	c.Run("transfer", "n3") // a redirect to it is verified against its IP address
	dns.Point("locks.test", c.Nodes[0].Host, c.Nodes[1].Host, c.Nodes[2].Host)
	cfg := at("locks.test:5225", "missing.test:5225")
	cfg.Client.TLS = &tls.Config{RootCAs: ca.Pool}
	finds(t, cfg, "warning: ok ok certificate dns")
}

func TestSlowDNSForTheLeader(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	dns, err := servertest.StartDNS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer dns.Close()
	c := servertest.NewCluster(t, 2, "CLUSTER_ADVERTISE_CLIENT=leader.test:5225")
	follower := c.Follower(c.StartAll())
	dns.Delay(time.Minute)
	if got := finds(t, at(follower.ClientAddr()), "critical: redirect").Addresses[0].Error; !strings.Contains(got, "DNS") {
		t.Errorf("the error does not name the cause: %s", got)
	}
}

func TestANameNeedsOnlyOneAddressFamily(t *testing.T) {
	for causes, want := range map[[3]Cause]string{
		{noFailure, causeConnection, causeConnection}:       "ok 1",
		{causeConnection, noFailure, noFailure}:             "ok 2",
		{noFailure, noFailure, causeConnection}:             "warning 3",
		{noFailure, causeCertificate, causeCertificate}:     "warning 3",
		{causeConnection, causeConnection, causeConnection}: "warning 3",
	} {
		r := Result{Locked: true, Addresses: []*Address{{Addr: "10.0.0.9:1", OK: true}}}
		for i, ip := range []string{"10.0.0.1", "fd00::1", "fd00::2"} {
			r.Addresses = append(r.Addresses, &Address{Addr: "name:1", IP: ip, OK: causes[i] == noFailure, Cause: causes[i]})
		}
		r.judge()
		if got := fmt.Sprintf("%s %d", r.Verdict, len(r.Addresses)-1); got != want {
			t.Errorf("%q: %s, want %s", causes, got, want)
		}
	}
}
