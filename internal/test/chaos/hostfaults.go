package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/servertest"
)

// These faults are ordinary conditions of a host, during which the cluster must keep granting locks. Each
// returns a description, and a function that heals it (see fault in nemesis.go).

// useDNS makes the nodes address each other by name. It also sets a dead HTTP proxy, which they must ignore.
func (c *cluster) useDNS() (err error) {
	if c.dns, err = servertest.StartDNS(c.dir); err != nil {
		return err
	}
	var members []*servertest.Member
	for _, n := range c.nodes {
		members = append(members, &n.Member)
		c.dns.Publish(&n.Member)
	}
	for i, n := range c.nodes {
		n.settings = append(n.settings, "CLUSTER_LISTEN="+n.PeerAddr(), "CLUSTER_PEERS="+servertest.NamedPeers(members[:max(voters, i+1)]...),
			"HTTP_PROXY=http://127.0.0.1:9", "HTTPS_PROXY=http://127.0.0.1:9", "ALLOW_INSECURE=true") // for data in memory
	}
	return nil
}

// peerAddr returns the address that the others dial for a node.
func (c *cluster) peerAddr(n *node) string {
	if c.dns != nil {
		return n.NamedPeerAddr()
	}
	return n.PeerAddr()
}

// mustGrant reports a problem unless the cluster grants a key within recoveryTimeout.
func (n *nemesis) mustGrant(ctx context.Context, during string) {
	if !n.awaitGrant(ctx, n.timeout(recoveryTimeout)) {
		n.problem("no grant for %v with %s", n.timeout(recoveryTimeout), during)
	}
}

// awaitGrant returns false if the cluster grants no key in time.
func (n *nemesis) awaitGrant(ctx context.Context, within time.Duration) bool {
	for end := time.Now().Add(within); ctx.Err() == nil && !n.grants(ctx); n.sleep(ctx, 5*time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// restartWith restarts a node with extra settings, which apply to that process only. stop shuts it down.
func (n *nemesis) restartWith(ctx context.Context, one *node, settings ...string) (stop func() error, err error) {
	stop = func() error {
		if err := one.stop(n.timeout(stopTimeout)); err != nil {
			n.problem("shutdown of %s: %v", one.Name, err)
		}
		return nil
	}
	stop()
	defer func(usual []string) { one.settings = usual }(one.settings)
	one.settings = append(one.settings, settings...)
	return stop, one.start(context.WithoutCancel(ctx))
}

// slowDisks delays each sync on all nodes but one.
func slowDisks(ctx context.Context, n *nemesis) (string, func() error, error) {
	fast, by := n.victim(), n.between(300*time.Millisecond, 900*time.Millisecond).Round(time.Millisecond)
	var ends []func()
	for _, m := range n.others(fast) {
		if !m.running() {
			continue
		}
		end, err := m.process.SlowDisk(by)
		if err != nil {
			return "", nil, err
		}
		ends = append(ends, end)
	}
	n.mustGrant(ctx, "slow disks")
	return fmt.Sprintf("%v per sync, except on %s", by, fast.Name), func() error {
		for _, end := range ends {
			end()
		}
		return nil
	}, nil
}

// slowDNS restarts a node while DNS answers late, or too late.
func slowDNS(ctx context.Context, n *nemesis) (string, func() error, error) {
	one, by := n.victim(), n.between(time.Second, 8*time.Second).Round(time.Millisecond)
	n.cluster.dns.Delay(by)
	_, err := n.restartWith(ctx, one)
	n.mustGrant(ctx, "slow DNS")
	return fmt.Sprintf("%v, and %s restarts", by, one.Name), func() error { n.cluster.dns.Delay(0); return nil }, err
}

// newAddress restarts a node at an address that DNS does not have, and kills another, so that the quorum needs it.
func newAddress(ctx context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	stop, err := n.restartWith(ctx, one, "CLUSTER_LISTEN="+strings.Replace(one.PeerAddr(), "127.0.1.", "127.0.4.", 1))
	if len(n.cluster.current()) >= voters {
		n.anyExcept(one).kill()
	}
	n.mustGrant(ctx, "a new address")
	return one.Name, stop, err
}

// otherSettings restarts a node without MAX_HOLD, and kills another, so that the quorum needs the first.
func otherSettings(ctx context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	stop, err := n.restartWith(ctx, one, "MAX_HOLD=0s")
	if len(n.cluster.current()) >= voters {
		n.anyExcept(one).kill()
	}
	n.mustGrant(ctx, "different settings")
	return one.Name, stop, err
}

// killAtStart kills a node, and kills it again while it reopens its WAL.
func killAtStart(_ context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	one.kill()
	file, _, err := one.lastLog()
	if err == nil {
		err = servertest.KillWhileReopening(servertest.Command(one.binary, one.settings...), file)
	}
	return one.Name, nil, err
}

// fullStderr restarts every node with stderr on a full pipe, so that writing a log line blocks.
func fullStderr(ctx context.Context, n *nemesis) (string, func() error, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return "", nil, err
	}
	defer w.Close()
	size, err := unix.FcntlInt(w.Fd(), unix.F_GETPIPE_SZ, 0)
	if err == nil {
		_, err = w.Write(make([]byte, size))
	}
	var stops []func() error
	for _, m := range n.cluster.current() {
		m.stderr = w
		stop, failed := n.restartWith(ctx, m)
		m.stderr, stops, err = nil, append(stops, stop), errors.Join(err, failed)
	}
	n.mustGrant(ctx, "a full stderr pipe")
	return "every node", func() error {
		for _, stop := range stops {
			stop()
		}
		return r.Close()
	}, err
}
