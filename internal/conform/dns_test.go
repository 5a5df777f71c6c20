package conform

import (
	"crypto/tls"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
	"ticketing.example/internal/certs"
	"ticketing.example/internal/test/servertest"
)

// TestDNSOutage checks client-rules.md §4.2 through the resolver of the driver's runtime. These are no
// cases of the kit, because a name server needs namespaces of its own.
func TestDNSOutage(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	os.Setenv("JAVA_TOOL_OPTIONS", "-Dsun.net.inetaddr.ttl=0 -Dsun.net.inetaddr.negative.ttl=1") // or its cache hides the outage
	dns, err := servertest.StartDNS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer dns.Close()
	var cases []Case
	add := func(host string, f func(*namedServer)) {
		cases = append(cases, Case{Name: host, run: func(r *run) {
			r.unlessStalled(func() { f(&namedServer{run: r, dns: dns, host: host}) })
		}})
	}
	add("nxdomain", func(n *namedServer) { n.carriesOnlyTickets(servertest.NoSuchHost) })
	add("empty", func(n *namedServer) { n.carriesOnlyTickets(servertest.NoAddress) })
	add("servfail", func(n *namedServer) { n.carriesAll(servertest.ServerFailure, false) })
	add("tls", func(n *namedServer) { n.carriesAll(servertest.NoSuchHost, true) })
	add("returns", (*namedServer).acquiresWhenTheNameReturns)
	add("redirects", (*namedServer).followsRedirectsOnlyWithTickets)
	add("idle", (*namedServer).needsATicket)
	err = Run(t.Context(), driverArgs(t), cases, Options{AtOnce: 4, Retry: true}, func(o Outcome) {
		for _, err := range o.Retried {
			t.Logf("%s was retried: %v", o.Name, err)
		}
		if o.Err != nil || o.Skipped != "" {
			t.Errorf("%s: %v%s\n\t%s", o.Name, o.Err, o.Skipped, strings.Join(o.Talk, "\n\t"))
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// namedServer is a server that the driver knows by a DNS name.
type namedServer struct {
	*run
	s    *server
	dns  *servertest.DNS
	host string
}

func (n *namedServer) start(withTLS bool) {
	var q request
	var wraps []func(net.Conn) net.Conn
	if withTLS {
		now := time.Now()
		by, err := certs.NewAuthority("authority", now, time.Hour)
		n.check(err)
		certificate, err := by.Issue("server", []string{n.host}, false, now, by.Leaf.NotAfter)
		n.check(err)
		pem, _, err := certs.EncodePEM(&by.Certificate)
		n.check(err)
		q.CA = n.file(pem)
		wraps = append(wraps, func(conn net.Conn) net.Conn {
			return tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{certificate}})
		})
	}
	n.s = n.server(wraps...)
	n.s.MaxHold(time.Hour)
	n.s.Level2()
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

// wantOnlyTickets demands that s got nothing but extensions and releases of these keys, after its first frames.
func (n *namedServer) wantOnlyTickets(s *server, first int, keys ...string) {
	for _, f := range s.Frames()[first:] {
		if kindOf(f) == "" || !slices.Contains(keys, f.Key) {
			n.fail("a server that may be another one got %c for %q", rune(f.Op), f.Key)
		}
	}
}

func (n *namedServer) carriesOnlyTickets(how servertest.DNSFailure) {
	n.start(false)
	held, kept := n.startHold(request{}), n.startHold(request{Keys: []string{"kept"}, Keep: keepTime})
	plain := n.lock("plain", usual)
	n.outage(how)
	before, conns := len(n.s.Frames()), len(n.s.Conns())
	other := n.acquireFor("other", terms{wait: 2, lease: 30})
	n.ask(request{Do: "inspect", Key: new("k")}, "inspect")
	n.heldFor(n.s, "k", held, shortLease.duration()+time.Second)
	other.want(notExecuted)
	other.says("DNS")
	if opened := len(n.s.Conns()) - conns; opened > 1 {
		n.late("%d connections were opened, want one", opened)
	}
	for _, ticket := range []*call{kept, held, plain} {
		n.release(ticket).want(released)
	}
	n.until("the connection closes with the last ticket", func() bool { return n.s.Open() == 0 })
	n.wantOnlyTickets(n.s, before, "k", "kept", "plain")
}

func (n *namedServer) carriesAll(how servertest.DNSFailure, withTLS bool) {
	n.start(withTLS)
	held := n.startHold(request{})
	n.outage(how)
	n.lock("other", usual)
	n.heldFor(n.s, "k", held, shortLease.duration()+time.Second)
	n.release(held).want(released)
}

func (n *namedServer) acquiresWhenTheNameReturns() {
	n.start(false)
	held := n.startHold(request{})
	n.outage(servertest.NoSuchHost)
	other := n.acquire("other")
	n.heldFor(n.s, "k", held, shortLease.duration())
	n.publish()
	other.want(granted)
	n.heldFor(n.s, "k", held, shortLease.duration())
	n.until("one connection is left", func() bool { return n.s.Open() == 1 })
	n.release(held).want(released)
}

// The server that names a leader may belong to another cluster.
func (n *namedServer) followsRedirectsOnlyWithTickets() {
	n.start(false)
	held, leader := n.startHold(request{}), n.serverAt(2)
	leader.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
		return scripted.Raw(codec.AppendExtended(nil, f.ID, f.Key))
	}))
	n.outage(servertest.NoSuchHost)
	n.s.Otherwise(scripted.Moved(leader.addr))
	n.acquireFor("other", terms{wait: shortLease + 1, lease: 30}).want(notExecuted)
	if !n.held(held) {
		n.late("the lock is lost")
	}
	n.wantOnlyTickets(leader, 0, "k")
}

func (n *namedServer) needsATicket() {
	n.start(false)
	n.release(n.lock("k", usual)).want(released)
	n.outage(servertest.NoSuchHost)
	conns := len(n.s.Conns())
	n.acquireFor("other", terms{wait: 1, lease: 30}).want(notExecuted)
	if len(n.s.Conns()) > conns {
		n.fail("a client without a ticket has connected to the previous address")
	}
}
