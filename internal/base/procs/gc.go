package procs

import (
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	relaxedGCPercent = 200

	// maxRelaxedGarbage bounds the memory that RelaxGCWhile allows for garbage. With 256 MiB in use, GOGC=100 allows
	// this much garbage already. So a large server's peak does not grow.
	maxRelaxedGarbage = 256 << 20

	relaxInterval = 250 * time.Millisecond
)

// RelaxGCWhile has the garbage collector run less often, and returns once busy reports false. GOMEMLIMIT still applies,
// and so does a GOGC that the operator has set. Calls must not overlap.
func (g *Governor) RelaxGCWhile(busy func() bool) {
	if g == nil || os.Getenv("GOGC") != "" {
		for busy() {
			time.Sleep(relaxInterval)
		}
		return
	}
	usual := readMetric("/gc/gogc:percent")
	defer debug.SetGCPercent(usual)
	for current := usual; busy(); time.Sleep(relaxInterval) {
		inUse := readMetric("/gc/heap/live:bytes") + readMetric("/gc/scan/stack:bytes")
		if wanted := relaxedPercent(usual, inUse); wanted != current { // each change stops the world
			debug.SetGCPercent(wanted)
			current = wanted
		}
	}
}

func relaxedPercent(usual, bytesInUse int) int {
	return max(usual, min(relaxedGCPercent, maxRelaxedGarbage/max(1, bytesInUse/100)))
}

func readMetric(name string) int {
	samples := []metrics.Sample{{Name: name}}
	metrics.Read(samples)
	return int(samples[0].Value.Uint64())
}
