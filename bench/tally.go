package bench

import (
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Latencies are kept in ns: to 64 ns below 131 µs, to 0.1 % above, up to
// maxLatency.
const (
	minLatency = 100 * time.Nanosecond
	maxLatency = MaxDuration + time.Hour
	digits     = 3
)

func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(int64(minLatency), int64(maxLatency), digits)
}

// tally is what one thread counted in one interval.
type tally struct {
	index    int   // of the interval; below 0 before measuring
	from, to int64 // ns since the run began
	last     bool  // the thread's last interval: the next tally, if any, is late
	late     bool  // answers that came after the end of measuring, to attempts due before it
	counts   [numKinds]int64
	latency  [numKinds]*hdrhistogram.Histogram // nil: none of the kind yet
	runs     [numKinds]latencyRun              // not in latency yet
}

// latencyRun counts replies of one latency that came one after the other. Most of a
// batch have the same: they were sent together and are read together.
type latencyRun struct{ ns, count int64 }

// flushRun brings the replies counted last into the histogram.
func (t *tally) flushRun(kind int) {
	last := &t.runs[kind]
	if last.count == 0 {
		return
	}
	if t.latency[kind] == nil {
		t.latency[kind] = newHistogram()
	}
	_ = t.latency[kind].RecordValues(last.ns, last.count) // fails for nothing up to maxLatency
	last.count = 0
}

func (t *tally) reset() {
	t.counts, t.last, t.late = [numKinds]int64{}, false, false
	for _, h := range t.latency {
		if h != nil {
			h.Reset()
		}
	}
}

// record counts a reply to the request of a slot.
func (w *worker) record(kind int, s *slot, now int64) {
	if w.phase == draining {
		if w.rate == 0 || !s.measured || kind >= released {
			return
		}
	} else if w.cfg.Ops > 0 && w.phase == measuring && !s.measured {
		return
	}
	t := w.tally
	t.counts[kind]++
	latency := min(max(now-s.dueAt, 0), int64(maxLatency))
	if t.runs[kind].ns != latency {
		t.flushRun(kind)
		t.runs[kind].ns = latency
	}
	t.runs[kind].count++
}

// tick ends an interval.
func (w *worker) tick() {
	w.submitTally(w.nextTick)
	w.nextTick += w.run.interval
}

// submitTally gives the tally to the collector and takes another one.
func (w *worker) submitTally(end int64) {
	t := w.tally
	for kind := range numKinds {
		t.flushRun(kind)
	}
	t.to, t.late = end, w.phase == draining
	t.index = int((w.nextTick-w.start)/w.run.interval) - 1
	w.run.tallies <- t
	select {
	case w.tally = <-w.run.spare:
	default:
		w.tally = &tally{}
	}
	w.tally.from = end
}
