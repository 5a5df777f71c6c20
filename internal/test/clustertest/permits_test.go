package clustertest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func acquireSlots(t *testing.T, cl *client.Client, n int, more ...client.Option) *client.Ticket {
	t.Helper()
	opts := append(more, client.Slots(8), client.Permits(n), client.Lease(250*time.Second), client.LongWait(servertest.Timeout))
	ticket, err := cl.Acquire(t.Context(), "gpu", 0, opts...)
	need.Require(t, err)
	return ticket
}

// wantSameSlotsAgain releases a ticket of a full pool, and checks that the next one gets exactly its slots.
func wantSameSlotsAgain(t *testing.T, cl *client.Client, last *client.Ticket, after string) *client.Ticket {
	t.Helper()
	if err := last.Release(t.Context()); err != nil {
		t.Fatalf("after %s: %v", after, err)
	}
	next := acquireSlots(t, cl, len(last.Slots()))
	if !slices.Equal(next.Slots(), last.Slots()) || next.Token() <= last.Token() {
		t.Fatalf("after %s, the next holder has the slots %v and the token %d, want %v and more than %d", after, next.Slots(), next.Token(), last.Slots(), last.Token())
	}
	return next
}

func TestSeveralSlotsOutlastEveryChangeOfServer(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	home := c.Nodes[1]
	s := servertest.Start(t, "STATE_DIR="+home.Data, "LISTEN_ADDR="+home.ClientAddr())
	cl := newClient(t, c)
	acquireSlots(t, cl, 1)
	ticket := acquireSlots(t, cl, 3)
	acquireSlots(t, cl, 4)
	s.Kill()
	s = s.Restart()
	ticket = wantSameSlotsAgain(t, cl, ticket, "a crash")

	stopGracefully(s)
	servertest.Run(t, 0, "cluster", "import", "--state-dir="+home.Data, "--cluster-data-dir="+home.Data, "--cluster-node-id=n2",
		"--cluster-peers="+servertest.Peers(&c.Nodes[0].Member, &home.Member, &c.Nodes[2].Member))
	c.StartAll()
	ticket = wantSameSlotsAgain(t, cl, ticket, "an import")
	forceFailover(c)
	ticket = wantSameSlotsAgain(t, cl, ticket, "a failover")

	survivor := c.AwaitLeader()
	for _, n := range c.Nodes {
		n.Kill()
		if n != survivor {
			need.Require(t, os.RemoveAll(n.Data))
		}
	}
	servertest.Run(t, 0, "cluster", "recover", "--cluster-data-dir="+survivor.Data)
	c.StartAll()
	servertest.Run(t, 0, "resume", "--admin-addr="+c.AwaitLeader().AdminAddr())
	wantSameSlotsAgain(t, cl, ticket, "a recovery")
}

// The renewal brings back the slots that the server has forgotten, and the disk has those that were kept.
func TestSeveralSlotsOutlastThePause(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, "STATE_DIR="+t.TempDir())
	cl, err := client.New(client.Config{Addrs: []string{s.Client}, RenewInterval: time.Second})
	need.Require(t, err)
	defer cl.Close()
	need.Require(t, acquireSlots(t, cl, 2).Keep(t.Context(), time.Hour))
	renewed := acquireSlots(t, cl, 6, client.AutoExtend())
	s.CrashHost()
	s = s.Restart()
	awaitCommandOutput(t, s, "keys gpu", ` and 7 more`)
	servertest.Run(t, 0, "resume", "--admin-addr="+s.Admin)
	wantSameSlotsAgain(t, cl, renewed, "the pause")
}

func TestTheOtherPermitsOfALostTicketStayLockedWhileItsWorkRuns(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	cl, err := client.New(client.Config{Addrs: []string{s.Client}, RenewInterval: time.Second})
	need.Require(t, err)
	defer cl.Close()
	err = cl.Hold(t.Context(), "db", func(ctx context.Context, ticket *client.Ticket) error {
		servertest.Run(t, 0, "keys", "free", "db", fmt.Sprint(ticket.Token()+2), "--admin-addr="+s.Admin)
		<-ctx.Done()
		awaitCommandOutput(t, s, "keys db", ` and 1 more`)
		return nil
	}, client.Limit(10), client.Permits(3), client.Lease(250*time.Second))
	if !errors.Is(err, client.ErrLeaseExpired) {
		t.Errorf("Hold returns %v, want %v", err, client.ErrLeaseExpired)
	}
	s.AwaitMetric("ticketing_keys", 0)
}

func TestViewsOfAWaiterForSeveralPermits(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	acquireSlots(t, newNamedClient(t, "train", s.Client), 6)
	large := newNamedClient(t, "large", s.Client)
	go large.Acquire(t.Context(), "gpu", 0, client.Slots(8), client.Permits(3), client.LongWait(time.Hour))
	awaitCommandOutput(t, s, "keys gpu", `\n1 +large at \S+ \[limit 8\] \[wants 3 permits\] `)
	out := servertest.Run(t, 10, "lock", "gpu", "--slots=8", "--wait=0s", "--addr="+s.Client, "--", "true")
	wantContains(t, out, `held by "train" with limit 8; free permits: 2, waiting callers: 1`)
}

// Each acquire counts once against the budget, and the records of all of them are one turn at worst.
func TestAClusterGrantsABurstOfLargeRequests(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	c.StartAll()
	cl := newClient(t, c)
	var callers sync.WaitGroup
	for i := range 500 {
		callers.Go(func() {
			work := func(context.Context, *client.Ticket) error { return nil }
			if err := cl.Hold(t.Context(), fmt.Sprint("pool/", i), work, client.Limit(64), client.Permits(64), client.Wait(servertest.Timeout)); err != nil {
				t.Error(err)
			}
		})
	}
	callers.Wait()
	c.AwaitLeader().AwaitMetric("ticketing_keys", 0)
}
