package clustertest

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

const poolSize = 16

func acquireSlot(t *testing.T, cl *client.Client) (*client.Ticket, error) {
	return cl.Acquire(t.Context(), "pool", 0, client.Slots(poolSize), client.Lease(250*time.Second), client.LongWait(servertest.Timeout))
}

// fillPool takes all slots, and returns their tickets by slot.
func fillPool(t *testing.T, cl *client.Client) map[int]*client.Ticket {
	t.Helper()
	holders := map[int]*client.Ticket{}
	for range poolSize {
		mustAcquire(t, cl, "other").Release(t.Context()) // so that successive tokens would reach only half of the slots
		ticket, err := acquireSlot(t, cl)
		if err != nil {
			t.Fatal(err)
		}
		holders[ticket.Slot()] = ticket
	}
	if len(holders) != poolSize {
		t.Fatalf("the holders have %d different slots, want %d", len(holders), poolSize)
	}
	return holders
}

// wantHandover releases a slot of a full pool, and checks that the next holder gets exactly that one.
func wantHandover(t *testing.T, cl *client.Client, holders map[int]*client.Ticket, slot int, after string) {
	t.Helper()
	last := holders[slot].Token()
	if err := cl.Release(t.Context(), "pool", last); err != nil {
		t.Fatalf("after %s: %v", after, err)
	}
	next, err := acquireSlot(t, cl)
	if err != nil {
		t.Fatalf("after %s: %v", after, err)
	}
	if next.Slot() != slot || next.Token() <= last {
		t.Fatalf("after %s, the next holder has the slot %d and the token %d, want %d and more than %d", after, next.Slot(), next.Token(), slot, last)
	}
	holders[slot] = next
}

func TestSlotsOutlastEveryChangeOfServer(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	dir := c.Nodes[1].Data
	s := servertest.Start(t, "STATE_DIR="+dir)
	single, _ := newOddlyNamedClient(t, s.Client)
	holders := fillPool(t, single)
	s.Kill()
	s = s.Restart()
	single, _ = newOddlyNamedClient(t, s.Client)
	wantHandover(t, single, holders, 3, "a crash")

	stopGracefully(s)
	servertest.Run(t, 0, "cluster", "import", "--state-dir="+dir, "--cluster-data-dir="+dir, "--cluster-node-id=n2",
		"--cluster-peers="+servertest.Peers(&c.Nodes[0].Member, &c.Nodes[1].Member, &c.Nodes[2].Member))
	c.StartAll()
	c.AwaitLeader()
	wantHandover(t, newClient(t, c), holders, 5, "an import")
	forceFailover(c)
	wantHandover(t, newClient(t, c), holders, 8, "a failover")

	survivor := c.AwaitLeader()
	for _, n := range c.Nodes {
		n.Kill()
		if n != survivor {
			if err := os.RemoveAll(n.Data); err != nil {
				t.Fatal(err)
			}
		}
	}
	servertest.Run(t, 0, "cluster", "recover", "--cluster-data-dir="+survivor.Data)
	c.StartAll()
	servertest.Run(t, 0, "resume", "--admin-addr="+c.AwaitLeader().AdminAddr())
	wantHandover(t, newClient(t, c), holders, 13, "a recovery")
}

func TestSlotsInARollingUpgrade(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	old, upgraded := c.Nodes[0], c.Nodes[1]
	startWithProgram(t, old, servertest.ReleasedProgram(t, "0.19.0"))
	upgraded.Start()
	c.Nodes[2].Start()
	lead := func(n *servertest.Node) {
		c.Until(n.Name+" leads", func() bool {
			if c.AwaitLeader() != n {
				c.Run("transfer", n.Name)
			}
			return c.AwaitLeader() == n
		})
	}
	lead(upgraded)
	cl := newClient(t, c)
	holders := fillPool(t, cl)

	lead(old)
	if err := cl.ExtendWith(t.Context(), []string{"pool"}, holders[2].Token(), 250*time.Second, client.Slots(poolSize)); err != nil {
		t.Errorf("the old leader answers an extension with %v, want no error", err)
	}
	if _, err := acquireSlot(t, cl); !errors.Is(err, client.ErrUnsupported) {
		t.Errorf("the old leader answers an acquire with %v, want ErrUnsupported", err)
	}
	mustAcquire(t, cl, "plain")

	lead(upgraded)
	wantHandover(t, newClient(t, c), holders, 2, "an old leader")
}

func TestEachSlotCountsInItsQuota(t *testing.T) {
	t.Parallel()
	rules := filepath.Join(t.TempDir(), "access.toml")
	writeFile(t, filepath.Join(filepath.Dir(rules), "secret"), "s3cret-of-the-team")
	writeFile(t, rules, "[users.team]\nsecret_file = 'secret'\nprefixes = ['pool']\n[quotas.'pool']\nholds = 2\n")
	s := servertest.Start(t, "ACCESS_FILE="+rules)
	cl, err := client.New(client.Config{Addrs: []string{s.Client}, Secret: []byte("s3cret-of-the-team")})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for holder, want := range []error{nil, nil, client.ErrBusy} {
		if _, err := acquireSlot(t, cl); !errors.Is(err, want) {
			t.Errorf("the acquire of holder %d returns %v, want %v", holder+1, err, want)
		}
	}
}
