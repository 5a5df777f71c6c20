package recipes

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// shardGauge is the gauge of the page's program.
const shardGauge = "shard_progress_seconds"

// shardStore has a file for each shard, with a line for each batch: its offset, and the id of the process.
const shardStore = `import os
def load_offset(key):
    with open(key.replace("/", "-"), "a+") as batches:
        batches.seek(0)
        return len(batches.readlines())
def process_batch(ticket, offset):
    with open(ticket.key.replace("/", "-"), "a") as batches:
        print(offset, os.getpid(), file=batches)
    return offset + 1
`

// printMetrics ends the program with what Prometheus would scrape.
const printMetrics = `import prometheus_client
print(prometheus_client.generate_latest().decode())
`

// Three copies of the page's program have ten shards and two more holds each. On SIGTERM, each releases all of them.
// The first copy's shards leave and return, and no batch runs twice.
func TestSpread(t *testing.T) {
	t.Parallel()
	k, s := newKitchen(t, nil, "spread"), servertest.Start(t, "MAX_HOLD=1h", "KEY_GROUPS=billing/orders/=leader")
	program := shardStore + manual.Blocks(t, "guide/spread.md", "Spread keys over workers", "python")[0] + printMetrics
	start := candidate{tool: "python3", files: map[string]string{"worker.py": program}, run: "env/bin/python worker.py"}.setUp(k, s.Client)
	first := start()
	k.awaitShards(first, 30)
	workers := []*servertest.Job{start(), start(), first}
	for i, worker := range workers {
		running := workers[i:]
		for _, w := range running {
			k.awaitShards(w, 30/len(running))
		}
		s.AwaitMetric("ticketing_keys", float64(30+2*len(running)))
		worker.Signal(syscall.SIGTERM)
		worker.Exits(0)
	}
	if s.Holds("billing/orders/0") {
		t.Error("the last worker has exited without releasing billing/orders/0")
	}
	for shard, batches := range k.shardBatches() {
		for i, batch := range batches {
			if offset, _, _ := strings.Cut(batch, " "); offset != strconv.Itoa(i) {
				t.Fatalf("batch %d of %s has the offset %s, want %d", i, shard, offset, i)
			}
		}
	}
	if got := strings.Count(first.Out.String(), "\n"+shardGauge+`{key="billing/orders/`); got != 30 {
		t.Errorf("the gauge has %d shards, want 30:\n%s", got, first.Out)
	}
}

// The page's query names the shards that have stalled, and none that has only moved.
func TestSpreadAlert(t *testing.T) {
	t.Parallel()
	promtool := need.Tool(t, "promtool")
	// Each series has a value for each minute, up to the tenth.
	series := func(key, worker, values string) map[string]string {
		return map[string]string{"series": fmt.Sprintf("%s{key=%q,instance=%q}", shardGauge, key, worker), "values": values}
	}
	input := []map[string]string{
		series("sound", "a", "0+60x10"),
		series("moved", "a", "0 60x9"), series("moved", "b", "_ _ 120+60x8"),
		series("failing", "a", "0 60 120x8"), series("failing", "b", "0x10"),
		series("hung", "b", "0 60 120x8"),
		series("ownerless", "dead", "0 60 120 stale"),
	}
	query := manual.Blocks(t, "guide/spread.md", "Alert on a stalled shard", "promql")[0]
	stalledAt := func(minute int, keys ...string) map[string]any {
		samples := []map[string]any{}
		for _, key := range keys {
			samples = append(samples, map[string]any{"labels": fmt.Sprintf("{key=%q}", key), "value": 60*minute - 120})
		}
		return map[string]any{"expr": query, "eval_time": fmt.Sprintf("%dm", minute), "exp_samples": samples}
	}
	text, err := json.Marshal(map[string]any{"tests": []map[string]any{{
		"interval": "1m", "input_series": input,
		"promql_expr_test": []map[string]any{
			stalledAt(4), stalledAt(5, "failing", "hung", "ownerless"), stalledAt(10, "failing", "hung", "ownerless"),
		},
	}}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "test.json")
	writeFile(t, file, string(text))
	if out, err := exec.Command(promtool, "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// shardBatches returns the lines of each file of shardStore.
func (k *kitchen) shardBatches() map[string][]string {
	batches := map[string][]string{}
	files, _ := filepath.Glob(k.dir + "/billing-orders-*")
	for _, file := range files {
		text, _ := os.ReadFile(file)
		batches[filepath.Base(file)] = slices.Collect(strings.Lines(string(text)))
	}
	return batches
}

// awaitShards waits until the worker has run the latest step of that many shards.
func (k *kitchen) awaitShards(worker *servertest.Job, want int) {
	k.Helper()
	var got int
	hasThem := func() bool {
		got = 0
		for _, batches := range k.shardBatches() {
			if len(batches) > 0 && strings.HasSuffix(batches[len(batches)-1], fmt.Sprintf(" %d\n", worker.Cmd.Process.Pid)) {
				got++
			}
		}
		return got == want
	}
	if !servertest.Until(hasThem) {
		k.Fatalf("a worker has %d shards, want %d:\n%s", got, want, worker.Err)
	}
}
