package conform

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// longOutage is almost the longest that a lease of 30 s must survive. For an idle holder, it begins with its renewal.
const longOutage = 15500 * time.Millisecond

// excusingLag is for how long the machine must have stalled during a try, for a loss not to count.
const excusingLag = time.Second

// stagger is the time between the first tries of two sites. If all connected at once, they would leave no CPU idle.
const stagger = 500 * time.Millisecond

// mildFault is a fault through which a holder keeps its lock, and a waiter its wait.
type mildFault struct {
	name      string
	lease     seconds
	tlsLease  seconds // 0: the same
	balanced  bool    // clients reach the cluster only through a load balancer
	named     bool    // clients have one DNS name for all nodes
	alsoWaits bool    // the holder waits for another key
	disk      bool    // a fault of the leader's disk, which `ticketing lock` and an HTTP caller must survive too
	command   bool    // `ticketing lock` must survive it too, with and without TLS
	cause     func(*site)
}

// mildFaults has a row for each cluster, in which its faults follow each other. The rows take about equally long.
var mildFaults = [][]mildFault{{
	{name: "reset", lease: 10, cause: func(s *site) { s.breakConnections(reject) }},
	{name: "silent drop", lease: 10, cause: func(s *site) { s.breakConnections("drop") }},
	{name: "frozen follower", lease: 10, tlsLease: 20, command: true, cause: (*site).freezeNextAddress},
}, {
	{name: "lost host", lease: 10, cause: func(s *site) { s.partition(s.nodes[0].Host, "0.0.0.0/0") }},
	{name: "one name", lease: 10, named: true, cause: func(s *site) { s.partition(s.nodes[0].Host, s.network+".0/24") }},
	{name: "silent drop of a holder that waits", lease: 10, alsoWaits: true, cause: func(s *site) { s.breakConnections("drop") }},
}, {
	{name: "cut-off client", lease: 30, command: true, cause: (*site).cutOffClients},
}, {
	{name: "balancer", lease: 30, balanced: true, cause: (*site).stopBalancer},
}, {
	{name: "hung disk", lease: 10, disk: true, cause: func(s *site) { s.mendLater(s.nodes[0].SlowWrites(s.nodes[0].Data, servertest.Hang)) }},
	{name: "slow disk", lease: 10, disk: true, cause: func(s *site) { s.mendLater(s.nodes[0].SlowDisk(2 * time.Second)) }},
	{name: "stalling disk", lease: 10, disk: true, cause: func(s *site) { s.mendLater(s.nodes[0].StallingDisk(2*time.Second, 3*time.Second)) }},
}}

// TestMildFaults checks the promise of docs/guide/guarantees.md on real nodes, with a driver for the holder and one
// for the waiter. Each fault begins just before a renewal, when the least of the lease is left.
func TestMildFaults(t *testing.T) {
	need.Tool(t, "nft")
	need.Tool(t, "strace")
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	dns, argv := startDNS(t), driverArgs(t)
	modes := []string{"plain", "tls"}
	var all, starting sync.WaitGroup
	defer all.Wait()
	starting.Add(len(modes) * len(mildFaults))
	for m, mode := range modes {
		for i, faults := range mildFaults {
			name := fmt.Sprint(mode, i)
			all.Go(func() { // t.Parallel would run only as many as there are CPUs
				t.Run(name, func(t *testing.T) {
					started := sync.OnceFunc(starting.Done)
					defer started() // a site that fails to start must not block the others
					s := newSite(t, name, dns, mode == "tls", faults[0].balanced)
					s.holder, s.waiter = startRun(t, argv), startRun(t, argv)
					s.warmUp(faults[0])
					started()
					starting.Wait() // another site's start would count as a stall
					time.Sleep(time.Duration(i*len(modes)+m) * stagger)
					for _, fault := range faults {
						servertest.Conclusive(t, func() bool { return s.try(fault) })
					}
				})
			})
		}
	}
}

func startRun(t *testing.T, argv []string) *run {
	d, err := startDriver(argv)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.shutDown)
	return &run{driver: d}
}

// site is a cluster with its network and its two clients.
type site struct {
	t              *testing.T
	name           string // the site's DNS name and nftables table
	network        string // the first three bytes of its addresses
	dns            *servertest.DNS
	ca             string // empty: no TLS
	cluster        *servertest.Cluster
	nodes          []*servertest.Node // the leader first
	holder, waiter *run
	tries          int
	renewal        time.Time // the first one that meets the fault; zero before the fault
	mendDisk       func()    // nil without a disk fault

	detours chan string // where the balancer sends its next connections
}

func newSite(t *testing.T, name string, dns *servertest.DNS, withTLS, balanced bool) *site {
	s := &site{t: t, name: name, dns: dns, cluster: servertest.NewCluster(t, 3, "MAX_HOLD=1h", "LOOPS=1")}
	s.network = strings.TrimSuffix(s.cluster.Nodes[0].Host, ".1")
	if withTLS {
		ips := []net.IP{net.ParseIP(s.balancerHost())}
		for _, n := range s.cluster.Nodes {
			ips = append(ips, net.ParseIP(n.Host))
		}
		ca := servertest.NewCA(t)
		own := ca.Sign(&x509.Certificate{
			Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, IPAddresses: ips,
			NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour),
		})
		s.ca = ca.File
		s.cluster.Settings = append(s.cluster.Settings, "TLS_CERT_FILE="+own.CertFile, "TLS_KEY_FILE="+own.KeyFile)
	}
	if balanced {
		s.startBalancer()
	}
	for _, n := range s.cluster.Nodes {
		n.Start("HTTP_ADDR=" + httpAddr(n))
	}
	s.cluster.AwaitLeader()
	return s
}

// warmUp lets each driver hold a key once. A new JVM reports its first grant seconds late, which would shift the fault.
func (s *site) warmUp(f mildFault) {
	err := s.holder.catch(func(*run) {
		s.openClients(f)
		for _, r := range []*run{s.holder, s.waiter} {
			job := r.hold(request{Keys: []string{"warm-up"}}, 60, 30)
			job.wantWithin(6*defaultTimeout, granted)
			r.release(job).want(released)
		}
	})
	if errors.Is(err, errDeadline) {
		s.t.Logf("warm-up: %v", err) // the first try shows whether the client or the machine is at fault
	} else if err != nil {
		s.t.Fatal(err)
	}
}

// try is false if a slow machine may have failed the set-up, or has measurably stalled in a try that lost the lock or
// the wait.
func (s *site) try(f mildFault) (conclusive bool) {
	s.tries++
	s.renewal = time.Time{}
	s.holder.clearTranscript()
	s.waiter.clearTranscript()
	stopWatchingLag := watchLag(s.t)
	err := s.holder.catch(func(*run) { s.survive(f, fmt.Sprint("key-", s.tries)) })
	lag := stopWatchingLag()
	s.t.Logf("%s: the machine stalled for %v", f.name, lag.Round(time.Millisecond))
	excused := s.renewal.IsZero() || lag >= excusingLag
	s.filter()
	if s.mendDisk != nil {
		s.mendDisk()
		s.mendDisk = nil
	}
	for _, n := range s.nodes {
		n.Signal(syscall.SIGCONT)
	}
	if excused && errors.Is(err, errDeadline) {
		s.t.Logf("%s: %v", f.name, err)
		return false
	}
	if err != nil {
		s.t.Errorf("%s: %v\n\t%s", f.name, err, strings.Join(slices.Concat(s.holder.transcript(), s.waiter.transcript()), "\n\t"))
	}
	return true
}

func (s *site) survive(f mildFault, key string) {
	lease, otherKey := f.lease, key+"-other"
	if s.ca != "" {
		lease = max(lease, f.tlsLease)
	}
	s.openClients(f)
	var others *otherHolders
	hasOthers := f.command || f.disk && s.ca == ""
	if hasOthers && os.Getenv(driverVariable) == "" { // they do not depend on the driver
		others = s.startOtherHolders(key, lease, f.disk)
		defer others.stop()
		time.Sleep((others.lease - lease.duration()) / 3) // so the fault also meets the command's first renewal
	}
	job := s.holder.hold(request{Keys: []string{key}}, 60, lease)
	job.wantWithin(6*defaultTimeout, granted)
	grantedAt := time.Now()
	next := s.waiter.hold(request{Keys: []string{key}}, 1200, lease)
	s.untilQueued(key)
	var other, second *call
	if f.alsoWaits {
		other = s.waiter.hold(request{Keys: []string{otherKey}}, 60, 30)
		other.wantWithin(6*defaultTimeout, granted)
		second = s.holder.hold(request{Keys: []string{otherKey}}, 1200, lease)
		s.untilQueued(otherKey)
	}

	interval := lease.duration() / 3
	lead := interval / 5 // nft must be done before the renewal
	time.Sleep(interval - (time.Since(grantedAt)+lead)%interval)
	s.renewal = time.Now().Add(lead)
	expiry := time.Now().Add(lease.duration()) // at the latest, unless a renewal gets through
	f.cause(s)
	if others != nil {
		if err := others.outlastLeases(); err != nil {
			s.holder.failSlow("%v", err)
		}
	}
	time.Sleep(time.Until(expiry))

	overtaken := len(next.ch) > 0
	if !s.holder.held(job) {
		s.holder.failSlow("the lock is lost")
	}
	if overtaken {
		s.holder.fail("the wait has ended while the key is held: %+v", next.report(defaultTimeout))
	}
	if f.alsoWaits {
		s.waiter.release(other).want(released)
		second.wantWithin(6*defaultTimeout, granted)
		time.Sleep(time.Second) // a connection that only takes over the old channel has closed by then
		if holder := s.inspect(key).Holder; holder == nil || !holder.Ended.IsZero() {
			s.holder.failSlow("the holder shows as disconnected: %+v", holder)
		}
	}
	s.holder.release(job).want(released)
	next.wantWithin(6*defaultTimeout, granted)
}

// openClients gives both drivers new clients, whose first address is the leader's.
func (s *site) openClients(f mildFault) {
	leader := s.cluster.AwaitLeader()
	s.nodes = slices.Insert(slices.DeleteFunc(slices.Clone(s.cluster.Nodes), func(n *servertest.Node) bool { return n == leader }), 0, leader)
	var hosts []string
	for _, n := range s.nodes {
		hosts = append(hosts, n.Host)
	}
	switch {
	case f.balanced:
		hosts = []string{s.balancerHost()}
	case f.named:
		s.dns.Point(s.name, hosts...)
		hosts = []string{s.name}
	}
	q := request{CA: s.ca}
	for _, host := range hosts {
		q.Addresses = append(q.Addresses, host+":5225")
	}
	s.holder.openJobs(q)
	s.waiter.openJobs(q)
}

func (s *site) untilQueued(key string) {
	for end := time.Now().Add(6 * defaultTimeout); s.inspect(key).Waiters != 1; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) || !s.nodes[0].Status().Serving {
			s.holder.failSlow("no caller waits for %s at the leader", key)
		}
	}
}

// inspect returns what an operator sees of a key at the first leader.
func (s *site) inspect(key string) api.Key {
	var all api.Keys
	_, body := s.nodes[0].Get("/keys")
	_ = json.Unmarshal([]byte(body), &all) // a node that no longer leads lists nothing
	for _, one := range all.Keys {
		if one.Key == key {
			return one
		}
	}
	return api.Key{}
}

const reject = "tcp flags & rst == 0 reject with tcp reset" // the resets themselves pass

// filter replaces the site's rules for packets.
func (s *site) filter(rules ...string) {
	cmd := exec.Command("nft", "-f", "-")
	cmd.Stdin = strings.NewReader(fmt.Sprintf(`table ip %[1]s
		delete table ip %[1]s
		table ip %[1]s {
			set fresh { type inet_service; flags dynamic; }
			chain in {
				type filter hook input priority 0;
				%[2]s
			}
		}
		`, s.name, strings.Join(rules, "\n")))
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("nft: %v: %s", err, out)
	}
}

// breakConnections applies an nftables action to the open client connections, like a NAT that has forgotten them.
func (s *site) breakConnections(action string) {
	s.filter(
		"ip daddr "+s.network+".0/24 tcp dport 5225 tcp flags == syn add @fresh { tcp sport }",
		"ip daddr "+s.network+".0/24 tcp dport 5225 tcp sport != @fresh "+action,
		"ip saddr "+s.network+".0/24 tcp sport 5225 tcp dport != @fresh "+action)
}

func (s *site) partition(a, b string) {
	s.filter("ip saddr "+a+" ip daddr "+b+" drop", "ip saddr "+b+" ip daddr "+a+" drop")
}

func (s *site) cutOffClients() {
	s.partition("127.0.0.1", s.network+".0/24")
	time.Sleep(time.Until(s.renewal.Add(longOutage)))
	s.filter()
}

// freezeNextAddress makes the clients leave the leader for a follower that accepts connections, and sends nothing.
func (s *site) freezeNextAddress() {
	s.nodes[1].Signal(syscall.SIGSTOP)
	s.breakConnections("drop")
}

// mendLater takes the result of a disk fault, which then lasts until the end of the try.
func (s *site) mendLater(end func(), err error) {
	need.Require(s.t, err)
	s.mendDisk = end
}

func (s *site) balancerHost() string { return s.network + ".9" }

// startBalancer sets up the load balancer of docs/operating/load-balancer.md.
func (s *site) startBalancer() {
	l, err := net.Listen("tcp", s.balancerHost()+":5225")
	if err != nil {
		s.t.Fatal(err)
	}
	s.cluster.Settings = append(s.cluster.Settings, "CLUSTER_ADVERTISE_CLIENT="+l.Addr().String())
	s.detours = make(chan string, 2*8) // the two clients share them
	servertest.Relay(s.t, l, func(n int) servertest.Route {
		select {
		case addr := <-s.detours:
			return servertest.Route{Addr: addr}
		default:
			return servertest.Route{Addr: s.cluster.Nodes[n%3].ClientAddr()}
		}
	})
}

// stopBalancer takes it down. Afterwards, its first connections all reach a follower.
func (s *site) stopBalancer() {
	s.filter("ip daddr " + s.balancerHost() + " " + reject)
	for len(s.detours) < cap(s.detours) {
		s.detours <- s.nodes[1].ClientAddr()
	}
	time.Sleep(time.Until(s.renewal.Add(longOutage)))
	s.filter()
}
