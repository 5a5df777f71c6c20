package conform

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// TestFirstDial checks where the short limit of client-rules.md §4 ends. These are no cases of the kit, because they
// need a name server, and the kernel's list of sockets.
func TestFirstDial(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	dns := startDNS(t)
	cases := []Case{
		{Name: "a redirect", run: (*run).returnsToTheDeadHost},
		{Name: "a distant host", run: (*run).allowsForALongRoundTrip},
		{Name: "a sole address", run: (*run).waitsForItsSoleAddress},
		{Name: "a busy node", run: (*run).waitsForABusyNode},
		{Name: "a frozen node", run: (*run).passesAFrozenNode},
		{Name: "all hosts are dead", run: (*run).failsIfAllHostsAreDead},
		{Name: "several records", run: func(r *run) { r.limitsEachIPAddress(dns) }},
		{Name: "slow DNS", run: func(r *run) { r.waitsForSlowDNS(dns) }},
	}
	runOwnCases(t, cases, 1) // the name server has one delay for all names
}

// connecting returns the local port of a socket that has sent a SYN to addr and has no answer, or 0.
func (r *run) connecting(addr net.Addr) (port int) {
	const synSent = "02"
	to := netip.MustParseAddrPort(addr.String())
	ip := to.Addr().As4()
	remote := fmt.Sprintf("%02X%02X%02X%02X:%04X", ip[3], ip[2], ip[1], ip[0], to.Port())
	for _, table := range []string{"/proc/net/tcp", "/proc/net/tcp6"} { // Java maps IPv4 into IPv6
		text, _ := os.ReadFile(table) // a kernel may lack IPv6
		for line := range strings.Lines(string(text)) {
			if fields := strings.Fields(line); strings.HasSuffix(fields[2], remote) && fields[3] == synSent {
				_, hex, _ := strings.Cut(fields[1], ":")
				port, err := strconv.ParseUint(hex, 16, 16)
				r.check(err)
				return int(port)
			}
		}
	}
	return 0
}

func (r *run) awaitConnecting(dead net.Listener) (port int) {
	r.until("a dial to the dead host begins", func() bool {
		port = r.connecting(dead.Addr())
		return port != 0
	})
	return port
}

// wantPatientDial requires that the next dial to dead outlasts the short limit, and then lets the host serve.
func (r *run) wantPatientDial(dead net.Listener) {
	port := r.awaitConnecting(dead)
	time.Sleep(700 * time.Millisecond)
	if r.connecting(dead.Addr()) != port {
		r.failSlow("the client has given up a dial that must have the usual timeout")
	}
	go r.server().Serve(dead)
}

func (r *run) returnsToTheDeadHost() {
	dead, follower := r.deadHost("127.0.0.1:0"), r.server()
	follower.Otherwise(scripted.Moved(dead.Addr().String()))
	r.open(dead.Addr().String(), follower.addr)
	acquire := r.acquire("k")
	r.until("the follower is dialled", func() bool { return len(follower.Conns()) > 0 })
	r.wantPatientDial(dead)
	acquire.want(granted)
}

func (r *run) allowsForALongRoundTrip() {
	r.warmUpFirstDial()
	dead, second := r.deadHost("127.0.0.1:0"), r.server()
	r.open(dead.Addr().String(), second.addr)
	acquire := r.acquire("k")
	r.until("the second address is dialled", func() bool { return len(second.Conns()) > 0 })
	if took := time.Since(acquire.startedAt); took < 380*time.Millisecond {
		r.fail("the client has left its first address after %v, want 0.4 s", took)
	}
	acquire.want(granted)
}

func (r *run) waitsForItsSoleAddress() {
	dead := r.deadHost("127.0.0.1:0")
	r.open(dead.Addr().String())
	acquire := r.acquire("k")
	r.wantPatientDial(dead)
	acquire.want(granted)
}

// wantFirstServerUsed requires that a new client takes a lock without a dial to its second address.
func (r *run) wantFirstServerUsed(first, caFile string) {
	second := r.server()
	r.openWith(request{Addresses: []string{first, second.addr}, CA: caFile})
	r.lock("k", defaultParams)
	if len(second.Conns()) > 0 {
		r.failSlow("the client has dialled the second address")
	}
	r.closeClient()
}

func busyFor(delay time.Duration) func(net.Conn) net.Conn {
	return func(conn net.Conn) net.Conn {
		time.Sleep(delay)
		return conn
	}
}

func (r *run) waitsForABusyNode() {
	r.wantFirstServerUsed(r.server(busyFor(time.Second)).addr, "")
	handshake := time.Second
	if drivesPython() { // its usual timeout is 5 s, and that of the others 2 or 3 s
		handshake = 4 * time.Second
	}
	ca, caFile := r.newCA()
	r.wantFirstServerUsed(r.server(busyFor(handshake), ca.wrap).addr, caFile)
}

func (r *run) waitsForSlowDNS(dns *servertest.DNS) {
	dns.Point("slow", "127.0.0.1")
	dns.Delay(600 * time.Millisecond)
	defer dns.Delay(0)
	r.wantFirstServerUsed(strings.Replace(r.server().addr, "127.0.0.1", "slow", 1), "")
}

func (r *run) passesAFrozenNode() {
	frozen, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts, and nobody answers
	r.check(err)
	defer frozen.Close()
	ca, caFile := r.newCA()
	r.openWith(request{Addresses: []string{frozen.Addr().String(), r.server(ca.wrap).addr}, CA: caFile})
	params := acquireParams{wait: 0, lease: 30}
	if drivesPython() { // its handshake may take all 5 s of a wait of 0
		params.wait = 10
	}
	r.lock("k", params)
}

func (r *run) failsIfAllHostsAreDead() {
	first := r.deadHost("127.0.0.1:0").Addr().String()
	r.open(first, r.deadHost("127.0.0.1:0").Addr().String())
	acquire := r.acquireFor("k", acquireParams{wait: 1, lease: 30})
	if message := acquire.want(notExecuted).Message; strings.Contains(message, first+": "+first) {
		r.fail("the error repeats the address: %s", message)
	}
	if took := time.Since(acquire.startedAt); took < time.Second {
		r.fail("a call with a wait of 1 s has failed after %v", took)
	}
}

// limitsEachIPAddress gives the first name three dead addresses. The last must have the short limit for itself.
func (r *run) limitsEachIPAddress(dns *servertest.DNS) {
	r.warmUpFirstDial()
	_, port, _ := net.SplitHostPort(r.deadHost("127.0.0.1:0").Addr().String())
	r.deadHost("127.0.0.2:" + port)
	last, second := r.deadHost("127.0.0.3:"+port), r.server()
	dns.Point("several", "127.0.0.1", "127.0.0.2", "127.0.0.3")
	r.open("several:"+port, second.addr)
	acquire := r.acquire("k")
	r.awaitConnecting(last)
	begun := time.Now()
	r.until("the second address is dialled", func() bool { return len(second.Conns()) > 0 })
	if took := time.Since(begun); took < 150*time.Millisecond || took > 900*time.Millisecond {
		r.failSlow("the last IP address got %v, want 0.4 s", took)
	}
	acquire.want(granted)
}
