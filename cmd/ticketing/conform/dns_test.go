package conform

import (
	"crypto/tls"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/client/scripted"
	"ticketing.example/cmd/ticketing/certs"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// TestDNSOutage checks client-rules.md §4.2, and absolute names, through the resolver of the driver's runtime. These are no
// cases of the kit, because a name server needs namespaces of its own.
func TestDNSOutage(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	dns := startDNS(t)
	var cases []Case
	add := func(host string, f func(*namedServer)) {
		cases = append(cases, Case{Name: host, run: func(r *run) {
			r.tolerateStall(func() { f(&namedServer{run: r, dns: dns, host: host}) })
		}})
	}
	add("nxdomain", func(n *namedServer) { n.losesTheLock(servertest.NoSuchHost) })
	add("empty", func(n *namedServer) { n.losesTheLock(servertest.NoAddress) })
	add("servfail", func(n *namedServer) { n.carriesAll(servertest.ServerFailure, false) })
	add("tls", func(n *namedServer) { n.carriesAll(servertest.NoSuchHost, true) })
	add("stranger", (*namedServer).waitsOnBesideAStranger)
	add("idle", (*namedServer).needsATicket)
	add("isolated", func(n *namedServer) { n.passesANodeWithoutLeader("127.0.0.1", "127.0.0.2") })
	add("repeated", func(n *namedServer) { n.passesANodeWithoutLeader("127.0.0.1", "127.0.0.1", "127.0.0.2") })
	add("recovered", (*namedServer).returnsToTheFirstAddress)
	add("balancer", (*namedServer).staysWithTheBalancer)
	add("balancers", (*namedServer).leavesABalancerOfFollowers)
	add("absolute.test", (*namedServer).verifiesAnAbsoluteName)
	runOwnCases(t, cases, 4)
}

// runOwnCases runs cases that are not in the kit against the driver. None may be skipped.
func runOwnCases(t *testing.T, cases []Case, parallelism int) {
	err := Run(t.Context(), driverArgs(t), cases, Options{Parallelism: parallelism, Retry: true}, func(o Outcome) {
		for _, err := range o.Retried {
			t.Logf("%s was retried: %v", o.Name, err)
		}
		if o.Err != nil {
			t.Errorf("case %q has failed: %v\n\t%s", o.Name, o.Err, strings.Join(o.Transcript, "\n\t"))
		}
		if o.Skipped != "" {
			t.Errorf("case %q was skipped, want it run: the driver does not support %s", o.Name, o.Skipped)
		}
	})
	if err != nil {
		t.Error(err)
	}
}

func startDNS(t *testing.T) *servertest.DNS {
	os.Setenv("JAVA_TOOL_OPTIONS", "-Dsun.net.inetaddr.ttl=0 -Dsun.net.inetaddr.negative.ttl=1") // or its cache hides changes
	dns, err := servertest.StartDNS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(dns.Close)
	return dns
}

// namedServer is a server that the driver knows by a DNS name.
type namedServer struct {
	*run
	s      *server
	dns    *servertest.DNS
	host   string
	config atomic.Pointer[tls.Config] // the next connection uses this configuration
}

// certify gives the server a certificate of a new CA, and returns that CA's file.
func (n *namedServer) certify() string {
	now := time.Now()
	by, err := certs.NewCA("authority", now, time.Hour)
	n.check(err)
	certificate, err := by.Issue("server", []string{n.host}, false, now, by.Leaf.NotAfter)
	n.check(err)
	n.config.Store(&tls.Config{Certificates: []tls.Certificate{certificate}})
	pem, _, err := certs.EncodePEM(&by.Certificate)
	n.check(err)
	return n.tempFile(pem)
}

func (n *namedServer) start(withTLS bool) {
	var q request
	var wraps []func(net.Conn) net.Conn
	if withTLS {
		q.CA = n.certify()
		wraps = append(wraps, func(conn net.Conn) net.Conn { return tls.Server(conn, n.config.Load()) })
	}
	n.s = n.server(wraps...)
	n.publish()
	q.Addresses = []string{strings.Replace(n.s.addr, "127.0.0.1", n.host, 1)}
	n.openJobs(q)
}

func (n *namedServer) publish() { n.dns.Point(n.host, "127.0.0.1") }

// outage makes look-ups fail, and cuts all connections.
func (n *namedServer) outage(how servertest.DNSFailure) {
	n.dns.Fail(n.host, how)
	for _, c := range n.s.Conns() {
		c.Cut()
		<-c.Done()
	}
	time.Sleep(100 * time.Millisecond) // for the end of the stream to arrive
}

func (n *namedServer) startHold(q request) *call {
	c := n.hold(q, 30, shortLease)
	c.want(granted)
	return c
}

// Without TLS, the server at the previous address may be another one, which confirms any renewal after a crash.
func (n *namedServer) losesTheLock(how servertest.DNSFailure) {
	n.start(false)
	job := n.startHold(request{})
	conns := len(n.s.Conns())
	n.outage(how)
	other := n.acquireFor("other", acquireParams{wait: 2, lease: 30})
	n.until("the lock is lost", func() bool {
		if len(n.s.Conns()) > conns {
			n.fail("the client has connected to the previous address without TLS")
		}
		expired := n.s.Held("k") == 0
		says := n.held(job)
		if expired && says {
			n.fail("the driver reports the key as held after its lease expired on the server")
		}
		time.Sleep(20 * time.Millisecond)
		return !says
	})
	other.want(notExecuted)
	other.wantMessage("DNS")
	n.publish()
	n.lock("other", defaultParams)
}

func (n *namedServer) carriesAll(how servertest.DNSFailure, withTLS bool) {
	n.start(withTLS)
	held := n.startHold(request{})
	n.outage(how)
	n.lock("other", defaultParams)
	n.wantHeldFor(n.s, "k", held, shortLease.duration()+time.Second)
	n.release(held).want(released)
}

// A foreign certificate at the previous address is no mistake in the client's settings.
func (n *namedServer) waitsOnBesideAStranger() {
	n.start(true)
	n.lock("k", defaultParams)
	own := n.config.Load()
	n.certify()
	n.outage(servertest.NoSuchHost)
	conns := len(n.s.Conns())
	waiter, short := n.hold(request{Keys: []string{"other"}}, 60, 30), n.acquireFor("third", acquireParams{wait: 2, lease: 30})
	n.until("the client has tried for more than six rounds", func() bool {
		return len(n.s.Conns()) > conns+7 || len(waiter.ch) > 0
	})
	n.config.Store(own)
	waiter.want(granted)
	n.release(waiter).want(released)
	if short.want(notExecuted, granted).Result == notExecuted {
		short.wantMessage("DNS")
	}
}

func (n *namedServer) needsATicket() {
	n.start(true)
	ticket := n.lock("k", acquireParams{wait: 30, lease: 2})
	n.until("the lease has expired", func() bool { return n.s.Held("k") == 0 && !n.held(ticket) })
	conns := len(n.s.Conns())
	n.outage(servertest.NoSuchHost)
	n.acquireFor("other", acquireParams{wait: 1, lease: 30}).want(notExecuted)
	if len(n.s.Conns()) > conns {
		n.fail("a client without a ticket has connected to the previous address")
	}
}

func (n *namedServer) serveSecondAddress() *server {
	l, err := net.Listen("tcp", strings.Replace(n.s.addr, "127.0.0.1", "127.0.0.2", 1))
	n.check(err)
	n.closers = append(n.closers, func() { l.Close() })
	second := n.server()
	go second.Serve(l)
	return second
}

// A node without a quorum accepts connections and greets, so neither shows that its address works.
func (n *namedServer) passesANodeWithoutLeader(ips ...string) {
	n.start(false)
	n.dns.Point(n.host, ips...)
	n.s.Greeting(auth.OpenGreeting + string(codec.AppendError(nil, codec.ReasonNoLeader)))
	n.s.Otherwise(scripted.Silent())
	n.serveSecondAddress()
	n.lock("k", defaultParams)
}

// The second address may be unreachable, so a restart of the server at the first must not delay later connections.
func (n *namedServer) returnsToTheFirstAddress() {
	n.start(false)
	n.dns.Point(n.host, "127.0.0.1", "127.0.0.2")
	stops := scripted.Error("not_active")
	n.s.Script(stops)
	n.s.Script(scripted.Honest(), stops)
	n.lock("k", defaultParams) // the second address refuses connections
	second := n.serveSecondAddress()
	n.lock("other", defaultParams)
	if len(second.Conns()) > 0 {
		n.fail("the client has tried the second address before the first, which has answered the last request")
	}
}

// A balancer's second address may be unreachable, and finding the leader can take many redirects.
func (n *namedServer) staysWithTheBalancer() {
	var arrivals atomic.Int32
	answers := make(chan []byte, 3) // followers' replies to the hellos; after the close, connections reach the leader
	n.s = n.server(func(conn net.Conn) net.Conn {
		arrivals.Add(1)
		answer := <-answers
		n.s.Greeting(auth.OpenGreeting + string(answer))
		if answer != nil {
			n.s.Script(scripted.Silent())
		}
		return conn
	})
	reachLeader := sync.OnceFunc(func() { close(answers) })
	defer reachLeader()
	addr := strings.Replace(n.s.addr, "127.0.0.1", n.host, 1)
	n.dns.Point(n.host, "127.0.0.1", "127.0.0.2")
	n.open(addr)
	first := n.acquireFor("k", defaultParams)
	answers <- codec.AppendError(nil, codec.ReasonNoLeader)
	n.until("the client is back from the second address, which refuses connections", func() bool { return arrivals.Load() > 1 })
	second := n.serveSecondAddress()
	answers <- codec.AppendMoved(nil, addr)
	answers <- codec.AppendMoved(nil, addr)
	reachLeader()
	first.want(granted)
	if len(second.Conns()) > 0 {
		n.fail("the client has tried the second address after a redirect to the same name")
	}
}

// The second balancer may reach only followers, so an election must not bind the client to it.
func (n *namedServer) leavesABalancerOfFollowers() {
	var arrivals atomic.Int32
	started := make(chan struct{}) // n.s is set
	n.s = n.server(func(conn net.Conn) net.Conn {
		<-started
		if arrivals.Add(1) == 1 {
			n.s.Greeting(auth.OpenGreeting + string(codec.AppendError(nil, codec.ReasonNoLeader)))
			n.s.Script(scripted.Silent())
		} else {
			n.s.Greeting(auth.OpenGreeting)
		}
		return conn
	})
	close(started)
	addr := strings.Replace(n.s.addr, "127.0.0.1", n.host, 1)
	second := n.serveSecondAddress()
	second.Greeting(auth.OpenGreeting + string(codec.AppendMoved(nil, addr)))
	second.Otherwise(scripted.Silent())
	n.dns.Point(n.host, "127.0.0.1", "127.0.0.2")
	n.open(addr)
	n.lock("k", defaultParams)
}

// A name that ends with a dot skips the resolver's search list. Neither a handshake nor a certificate has that dot.
func (n *namedServer) verifiesAnAbsoluteName() {
	ca := n.certify()
	n.s = n.server(func(conn net.Conn) net.Conn { return tls.Server(conn, n.config.Load()) })
	openAt := func(host string) {
		n.dns.Point(host, "127.0.0.1")
		n.openWith(request{Addresses: []string{strings.Replace(n.s.addr, "127.0.0.1", host+".", 1)}, CA: ca})
	}
	openAt("not-" + n.host)
	n.acquireFor("k", acquireParams{wait: 200, lease: 30}).want(notExecuted)
	n.wantNothingSent(n.s)
	openAt(n.host)
	n.lock("k", defaultParams)
}
