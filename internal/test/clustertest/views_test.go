package clustertest

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/api"
	"ticketing.example/internal/test/servertest"
)

// `keys`, `history`, `top` and the logs show sets, semaphores and escaped holder names. `keys` also does after a restart.
func TestViewsOfSetsSharesAndNames(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "history")
	s := servertest.Start(t, "LOOPS=4", "MAX_HOLD=1h", "STATE_DIR="+t.TempDir(), "HISTORY_LOG="+file, "LOG_FORMAT=json")
	locks, must := newOddlyNamedClient(t, s.Client)
	ctx, long := t.Context(), client.Lease(250*time.Second)
	must(locks.Acquire(ctx, "pool", 0, long, client.Limit(3)))
	second := must(locks.Acquire(ctx, "pool", 0, long, client.Limit(3), client.Name("second")))
	must(locks.AcquireSet(ctx, []string{"b", "c"}, 0, long))
	must(nil, must(locks.Acquire(ctx, "done", 0)).Keep(ctx, 200*time.Second))
	go locks.AcquireSet(ctx, []string{"a", "b"}, 0, long, client.Name("next"), client.LongWait(time.Hour))

	awaitCommandOutput(t, s, "keys a", `next at .* \[set of 2\] \[reserved\]\nset: a b`)
	awaitCommandOutput(t, s, "keys", `(?s)held keys: 5\n.*`+escapedOddName+` at \S+ and 1 more \[limit 3\]`)
	awaitCommandOutput(t, s, "keys free a", `nothing was freed: a is reserved by next`)
	awaitCommandOutput(t, s, "keys free pool", `nothing was freed: pool has 2 holders`)
	awaitCommandOutput(t, s, "keys pool", fmt.Sprint(second.Token(), ` .* second at`))
	awaitCommandOutput(t, s, fmt.Sprint("keys free pool ", second.Token()), `one share of pool is free: 1 still held; it was held by second`)
	awaitCommandOutput(t, s, "keys free c", `the set b c is free`)
	awaitCommandOutput(t, s, "keys b", `held by next at \S+ \[set of 2\]\n`)
	locks.Acquire(ctx, "pool", 0, client.Wait(time.Second))
	awaitCommandOutput(t, s, "history pool --since=1h", `timeout +exclusive +`+escapedOddName+`\n.* freed +limit 3 +second\n`)
	awaitCommandOutput(t, s, "history --at=1h", `^events: 0\ncovered since`)
	awaitCommandOutput(t, s, "history --at=noon", `--at.*must be like`)
	awaitCommandOutput(t, s, "top", `pool +1s +1 +0\n`)
	for _, path := range []string{"/keys", "/connections?text=JOB", "/history/events?key=c"} {
		_, body := s.Get(path)
		if want := `name": "job \u003cb\u003e\u202e"`; !strings.Contains(body, want) {
			t.Errorf("GET %s: body lacks the escaped name %#q:\n%s", path, want, body)
		}
	}

	s.Signal(syscall.SIGTERM)
	log := s.Exits(0)
	lines, _ := os.ReadFile(file)
	if strings.Count(string(lines), `"ended":"freed"`) != 3 || !strings.Contains(log, `"name":"second"`) || strings.Contains(log+string(lines), rightToLeftOverride) {
		t.Errorf("logs:\n%s%s", log, lines)
	}
	s = s.Restart()
	awaitCommandOutput(t, s, "keys done", `held by `+escapedOddName+`.* \[kept\]\n`)
	must(locks.Acquire(ctx, "reconnect", 0))
	awaitCommandOutput(t, s, "keys pool", `held by `+escapedOddName+` at \S+ \[limit 3\]\n`)
}

// Each node's history includes the events of earlier leaders, and a holder's name survives a failover.
func TestViewsAcrossLeaders(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	first := c.StartAll()
	locks, must := newOddlyNamedClient(t, c.ClientAddrs()...)
	must(locks.Acquire(t.Context(), "k", 0, client.Lease(250*time.Second)))
	second := c.Follower(first)
	for _, next := range []*servertest.Node{second, first} {
		c.Until("a timeout", func() bool {
			_, err := locks.Acquire(t.Context(), "k", 0, client.Wait(time.Second))
			return client.ClassOf(err) == client.ClassNotGranted
		})
		c.Run("transfer", next.Name)
		c.AwaitLeader()
	}
	for _, n := range c.Nodes {
		awaitCommandOutput(t, n.Server, "history k", `^events: [2-9]; in progress: 1\n(n\d: covered since .*\n){3}`)
		awaitCommandOutput(t, n.Server, "top --json", `"timeouts": [2-9]`)
	}
	c.Until("a follower's charts have the leader's grant", func() bool {
		var h api.Samples
		_, body := second.Get("/history?of=cluster")
		time.Sleep(100 * time.Millisecond)
		return json.Unmarshal([]byte(body), &h) == nil && len(h.Coverage) == 3 && h.Samples[len(h.Samples)-1].Granted == 1 && h.Samples[len(h.Samples)-1].Keys == 1
	})
	first.Kill()
	awaitCommandOutput(t, second.Server, "keys k", `^k is held by `+escapedOddName+`((, last)? at \S+)?\n`)
	awaitCommandOutput(t, second.Server, "history", first.Name+`: unreachable`)
}

// A node records the short holds of a listed key in each of its terms, and every node shows a kept key as such.
func TestHistoryOfAListedKeyAcrossLeaders(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3, "MAX_HOLD=1h", "KEY_GROUPS=job")
	first := c.StartAll()
	lock := []string{"lock", "job", "--keep=10m", "--addr=" + strings.Join(c.ClientAddrs(), ",")}
	for i, next := range []*servertest.Node{c.Follower(first), first, c.Follower(first)} {
		servertest.Run(t, 1, append(lock, fmt.Sprint("--name=host-", i), "--", "false")...)
		c.Run("transfer", next.Name)
		c.AwaitLeader()
	}
	servertest.Run(t, 0, append(lock, "--name=host-3", "--", "true")...)
	for _, n := range c.Nodes {
		awaitCommandOutput(t, n.Server, "history job", `(?s)kept +exclusive +host-3\n.*host-2\n.*host-1\n.*released without a keep +exclusive +host-0\n`)
	}
}

// A hold that has not been renewed since a failover has no verdict, so the latest run is the one before it, and
// the history says that it may lack a later one.
func TestHistoryJudgesAJobAcrossLeaders(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3, "KEY_GROUPS=job")
	first := c.StartAll()
	addr := "--addr=" + strings.Join(c.ClientAddrs(), ",")
	servertest.Run(t, 0, "lock", "job", "--keep=1h", "--name=host-1", addr, "--", "true")
	awaitCommandOutput(t, first.Server, "keys free job", "is free")
	token := strings.TrimSpace(servertest.Run(t, 0, "acquire", "job", "--lease=250s", "--name=host-2", addr))
	second := c.Follower(first)
	c.Run("transfer", second.Name)
	c.AwaitLeader()
	servertest.Run(t, 0, "release", "job", token, addr)
	awaitCommandOutput(t, second.Server, "history job",
		`(?s)on host-1, kept, then freed; the history cannot tell: a later run may be missing[^\n]*\n\n`+
			`GRANTED.*\nbefore .* released after a restart or failover +exclusive +host-2.*kept, then freed +exclusive +host-1`)
}
