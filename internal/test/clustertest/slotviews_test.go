package clustertest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// takeSlots fills the pool gpu with holds that nothing renews, and returns their tokens by slot.
func takeSlots(t *testing.T, cl *client.Client, size int) []uint64 {
	t.Helper()
	tokens := make([]uint64, size)
	for range size {
		ticket, err := cl.Acquire(t.Context(), "gpu", 0, client.Slots(size), client.Lease(250*time.Second), client.LongWait(servertest.Timeout))
		if err != nil {
			t.Fatal(err)
		}
		tokens[ticket.Slot()] = ticket.Token()
	}
	return tokens
}

// slotRows returns a pattern for the table of `keys gpu`, whose holders have these tokens by slot.
func slotRows(tokens []uint64, doubt string) (pattern string) {
	for slot, token := range tokens {
		pattern += fmt.Sprintf(`%d +slot %d%s  .*\n`, token, slot, doubt)
	}
	return `\nTOKEN +SLOT +HELD +LEFT +HOLDER\n` + pattern + `$`
}

func wantNoSlotIn(t *testing.T, s *servertest.Server, commands ...string) {
	t.Helper()
	for _, command := range commands {
		if out := servertest.Run(t, 0, append(strings.Fields(command), "--admin-addr="+s.Admin)...); strings.Contains(out, "slot") {
			t.Errorf("ticketing %s names a slot, want none:\n%s", command, out)
		}
	}
}

func TestEveryViewNamesTheSlot(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "history")
	s := servertest.Start(t, "LOOPS=2", "HISTORY_LOG="+file)
	tokens := takeSlots(t, newNamedClient(t, "job", s.Client), 4)
	awaitCommandOutput(t, s, "keys gpu", `^gpu is held by job at \S+ \[slot \d\] and 3 more \[limit 4\]\nno free slot\n`+slotRows(tokens, ""))
	awaitCommandOutput(t, s, "keys gpu --json", fmt.Sprintf(`"token": "%d",[^}]*}[^}]*"slot": 2\n`, tokens[2]))
	awaitCommandOutput(t, s, "keys", `\ngpu .* job at \S+ \[slot \d\] and 3 more \[limit 4\] `)
	awaitCommandOutput(t, s, "keys free gpu --all", fmt.Sprintf(` \[slot 1\] \[limit 4\] +%d\n`, tokens[1]))
	awaitCommandOutput(t, s, "history gpu", `holding +limit 4, slot 3 +job\n`)
	for _, slot := range []int{0, 2, 3} {
		awaitCommandOutput(t, s, fmt.Sprint("keys free gpu ", tokens[slot]), fmt.Sprintf(`^slot %d of gpu is free: \d still held; it was held by job`, slot))
	}
	awaitCommandOutput(t, s, "keys gpu", `\n3 free slots: 0, 2-3\n`)
	awaitCommandOutput(t, s, "keys free gpu", `^slot 1 of gpu is free: no client waits for it`)
	awaitCommandOutput(t, s, "history gpu", `freed +limit 4, slot 0 +job\n$`)
	awaitCommandOutput(t, s, "history gpu --json", `"slot": 0\n`)

	mustAcquire(t, newNamedClient(t, "job", s.Client), "one", client.Slots(1))
	wantNoSlotIn(t, s, "keys one", "keys one --json", "history one")

	stopGracefully(s)
	s.Logs(0, "slot=2 key=gpu")
	lines, _ := os.ReadFile(file)
	if got, want := fmt.Sprint(regexp.MustCompile(`"slot":\d`).FindAllString(string(lines), -1)), `["slot":0 "slot":2 "slot":3 "slot":1]`; got != want {
		t.Errorf("HISTORY_LOG has %s, want %s:\n%s", got, want, lines)
	}
}

func TestTheLargestPoolIsListedWhole(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	tokens := takeSlots(t, newNamedClient(t, "job", s.Client), codec.MaxSlots)
	awaitCommandOutput(t, s, "keys gpu", `\nno free slot\n`+slotRows(tokens, ""))
}

func TestRestoredSlotsAreInDoubtUntilTheirRenewal(t *testing.T) {
	t.Parallel()
	t.Run("a stop", func(t *testing.T) {
		s := servertest.Start(t, maxHoldOneDay, "STATE_DIR="+servertest.StateDir(t))
		wantDoubtAfter(t, []string{s.Client}, func() *servertest.Server { stopGracefully(s); return s.Restart() })
	})
	t.Run("a crash", func(t *testing.T) {
		s := servertest.Start(t, maxHoldOneDay, "STATE_DIR="+servertest.StateDir(t))
		wantDoubtAfter(t, []string{s.Client}, func() *servertest.Server { s.Kill(); return s.Restart() })
	})
	t.Run("a failover", func(t *testing.T) {
		c := servertest.NewCluster(t, 3, maxHoldOneDay)
		c.StartAll()
		wantDoubtAfter(t, c.ClientAddrs(), func() *servertest.Server { forceFailover(c); return c.Follower(c.AwaitLeader()).Server })
	})
}

// wantDoubtAfter takes slots and a plain permit, and reads the views after a fault, on the node that the fault returns.
func wantDoubtAfter(t *testing.T, addrs []string, fault func() *servertest.Server) {
	const doubt = ", if it asked for one"
	cl := newNamedClient(t, "job", addrs...)
	tokens := takeSlots(t, cl, 4)
	permit := mustAcquire(t, cl, "plain", client.Limit(4), client.Lease(250*time.Second))
	s := fault()
	renew := func(key string, token uint64, mode client.Option) {
		t.Helper()
		if err := cl.ExtendWith(t.Context(), []string{key}, token, 250*time.Second, mode); err != nil {
			t.Fatal(err)
		}
	}

	awaitCommandOutput(t, s, "keys gpu", ` and 3 more \[limit 4\]\n`+slotRows(tokens, doubt))
	awaitCommandOutput(t, s, "keys "+permit.Key(), ` slot \d`+doubt)
	awaitCommandOutput(t, s, fmt.Sprint("keys free gpu ", tokens[3]), `^one share of gpu \(slot 3`+doubt+`\) is free`)
	wantNoSlotIn(t, s, "keys", "keys --json", "history", "history --json")

	renew(permit.Key(), permit.Token(), client.Limit(4))
	wantNoSlotIn(t, s, "keys "+permit.Key(), "keys --json "+permit.Key())
	renew("gpu", tokens[0], client.Slots(4))
	renew("gpu", tokens[1], client.Slots(4))
	awaitCommandOutput(t, s, "keys gpu", `\[limit 4\]\n\n.*\n.* slot 0  .*\n.* slot 1  .*\n.* slot 2`+doubt)
	renew("gpu", tokens[2], client.Slots(4))
	awaitCommandOutput(t, s, "keys gpu", `\n1 free slot: 3\n`+slotRows(tokens[:3], ""))
	awaitCommandOutput(t, s, "history gpu", `holding +limit 4, slot 2 `)
}
