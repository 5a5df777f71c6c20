package clustertest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/cmd/ticketing/failover"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// Helpers that create clients, and take and release locks.

// joinClientAddrs returns the client addresses of all nodes, as a value for --addr.
func joinClientAddrs(c *servertest.Cluster) string { return strings.Join(c.ClientAddrs(), ",") }

// newClient returns a Go client with the addresses of all nodes. It is closed when the test ends.
func newClient(t testing.TB, c *servertest.Cluster) *client.Client {
	t.Helper()
	cl, err := client.New(client.Config{Addrs: c.ClientAddrs()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cl.Close() })
	return cl
}

// newNamedClient returns a Go client with the given holder name.
func newNamedClient(t *testing.T, name string, addrs ...string) *client.Client {
	locks, err := client.New(client.Config{Addrs: addrs, Name: name})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { locks.Close() })
	return locks
}

// oddName is a holder name with HTML and a right-to-left override. That override must reach no reader unescaped.
// escapedOddName is a regular expression for the name as commands print it.
const (
	rightToLeftOverride = "\u202e"
	oddName             = "job <b>" + rightToLeftOverride
	escapedOddName      = `job <b>\\u202e`
)

// newOddlyNamedClient returns a Go client whose holder name is oddName, and a function that fails the test if an
// acquire has failed.
func newOddlyNamedClient(t *testing.T, addrs ...string) (*client.Client, func(*client.Ticket, error) *client.Ticket) {
	locks, err := client.New(client.Config{Addrs: addrs, Name: oddName})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { locks.Close() })
	return locks, func(ticket *client.Ticket, err error) *client.Ticket {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return ticket
	}
}

// mustAcquire acquires a key. If a leader change leaves the outcome unknown, it tries again with "+" appended to the
// key, so the ticket's key may differ from the one given.
func mustAcquire(t *testing.T, cl *client.Client, key string, options ...client.Option) *client.Ticket {
	t.Helper()
	ticket, err := awaitKnownOutcome(t, func() (*client.Ticket, error) {
		defer func() { key += "+" }()
		return cl.Acquire(t.Context(), key, 0, options...)
	})
	if err != nil {
		t.Fatal(err)
	}
	return ticket
}

// mustAcquireReleased acquires a key that has been released, and fails the test if it is still held. Only a retry
// waits, because a grant whose reply was lost in a leader change may hold the key for a short lease.
func mustAcquireReleased(t *testing.T, cl *client.Client, key string) *client.Ticket {
	t.Helper()
	wait := time.Duration(0)
	ticket, err := awaitKnownOutcome(t, func() (*client.Ticket, error) {
		defer func() { wait = 20 * time.Second }()
		return cl.Acquire(t.Context(), key, 0, client.Wait(wait), client.Lease(5*time.Second))
	})
	if err != nil {
		t.Fatalf("%s was released: %v", key, err)
	}
	return ticket
}

// awaitKnownOutcome repeats acquire until the key is either granted or refused. A leader change can leave that unknown.
func awaitKnownOutcome(t *testing.T, acquire func() (*client.Ticket, error)) (ticket *client.Ticket, err error) {
	t.Helper()
	if !servertest.Until(func() bool {
		ticket, err = acquire()
		return err == nil || errors.Is(err, client.ErrNotGranted)
	}) {
		t.Fatalf("acquire: %v, want a grant or ErrNotGranted in time", err)
	}
	return ticket, err
}

// mustRelease releases a ticket, and retries while the outcome is unknown.
func mustRelease(t *testing.T, ticket *client.Ticket) {
	t.Helper()
	var err error
	servertest.Until(func() bool {
		err = ticket.Release(t.Context())
		return !errors.Is(err, client.ErrIndeterminate)
	})
	if err != nil {
		t.Errorf("its token does not release %s: %v", ticket.Key(), err)
	}
}

// isHeld reports whether a key is held, by trying to acquire it for a second.
func isHeld(t *testing.T, cl *client.Client, key string) bool {
	t.Helper()
	_, err := awaitKnownOutcome(t, func() (*client.Ticket, error) {
		return cl.Acquire(t.Context(), key, 0, client.Wait(0), client.Lease(time.Second))
	})
	return err != nil
}

// mustAcquireByCLI runs `ticketing acquire` with a lease of 250 s, and returns the token.
func mustAcquireByCLI(t *testing.T, addr, key string) (token uint64) {
	t.Helper()
	if _, err := fmt.Sscan(servertest.WithoutOutages(servertest.Run(t, 0, "acquire", key, "--lease=250s", "--addr="+addr)), &token); err != nil {
		t.Fatal(err)
	}
	return token
}

// wantNotGranted waits for a leader, and requires `ticketing acquire --wait=0s` to fail for a key.
func wantNotGranted(t *testing.T, c *servertest.Cluster, key string) {
	t.Helper()
	c.AwaitLeader()
	if out, code := servertest.Output(t, "acquire", key, "--wait=0s", "--addr="+joinClientAddrs(c)); code == 0 {
		t.Fatalf("%s is granted: %s", key, out)
	}
}

// dialRaw opens a connection on which the test writes and reads frames itself. It follows no redirect and retries nothing.
func dialRaw(t *testing.T, n *servertest.Node) *servertest.Raw {
	t.Helper()
	return servertest.DialRaw(t, n.ClientAddr()).Login("")
}

// readGrantedToken returns the token of the next reply, or 0 if that is no grant.
func readGrantedToken(conn *servertest.Raw, key string) (token uint64) {
	if conn.Frame(1) != string(codec.OpGranted) {
		return 0
	}
	rest := conn.Frame(len(codec.AppendGranted(nil, 1, 1, key)) - 1)
	if len(rest) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64([]byte(rest))
}

// startRehearsal starts clients that each hold and renew a lock, as `ticketing bench failover` does. It returns once
// their renewals are spread out. stop ends them, and fails the test for each violation that they have seen.
func startRehearsal(t testing.TB, cfg failover.Config) (rehearsal *failover.Rehearsal, stop func() *failover.Result) {
	t.Helper()
	rehearsal, err := failover.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceValue(func() *failover.Result {
		result := rehearsal.Stop()
		for _, violation := range result.Violations {
			t.Error(violation)
		}
		if result.LeasesLost+result.Unreleased > 0 {
			t.Logf("%d leases lost (%s), %d keys not released; this process lagged for %.1f s", result.LeasesLost, result.FirstLoss, result.Unreleased, result.Lag)
		}
		return result
	})
	t.Cleanup(func() { stop() })
	time.Sleep(cfg.Lease / 3)
	return rehearsal, stop
}
