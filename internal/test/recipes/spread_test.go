package recipes

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/servertest"
)

// shardStep writes its process id into a file for its shard.
const shardStep = `import os
def step(ticket):
    with open(ticket.key.replace("/", "-"), "w") as owner:
        owner.write(str(os.getpid()))
`

// Three copies of the page's program have ten shards and two more holds each. On SIGTERM, each releases all of them.
func TestSpread(t *testing.T) {
	t.Parallel()
	k, s := newKitchen(t, nil, "spread"), servertest.Start(t, "MAX_HOLD=1h", "KEY_GROUPS=orders/=leader")
	program := shardStep + manual.Blocks(t, "guide/spread.md", "Spread keys over workers", "python")[0]
	start := candidate{tool: "python3", files: map[string]string{"worker.py": program}, run: "python3 worker.py"}.setUp(k, s.Client)
	workers := []*servertest.Job{start(), start(), start()}
	for i, worker := range workers {
		running := workers[i:]
		for _, w := range running {
			k.awaitShards(w, 30/len(running))
		}
		s.AwaitMetric("ticketing_keys", float64(30+2*len(running)))
		worker.Signal(syscall.SIGTERM)
		worker.Exits(0)
	}
	if s.Holds("orders/0") {
		t.Error("the last worker has exited without releasing orders/0")
	}
}

// awaitShards waits until the worker has run the latest step of that many shards.
func (k *kitchen) awaitShards(worker *servertest.Job, want int) {
	k.Helper()
	var got int
	hasThem := func() bool {
		got = 0
		files, _ := filepath.Glob(k.dir + "/orders-*")
		for _, file := range files {
			if owner, _ := os.ReadFile(file); string(owner) == strconv.Itoa(worker.Cmd.Process.Pid) {
				got++
			}
		}
		return got == want
	}
	if !servertest.Until(hasThem) {
		k.Fatalf("a worker has %d shards, want %d:\n%s", got, want, worker.Err)
	}
}
