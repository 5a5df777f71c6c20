package bench

import (
	"maps"
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Progress is how far a run is.
type Progress struct {
	Warming    bool
	Elapsed    time.Duration // since the phase began
	Of         time.Duration // how long the phase takes; 0: until Ops are done
	Done, Ops  int64         // attempts answered, and how many there are to be; Ops is 0 in a run by time
	Rate       float64       // attempts answered a second, in the last interval
	P50, P99   time.Duration // of grants, in the last interval; 0: there were none
	Violations int64
	Ended      int // connections that the server ended
}

// collector adds up what threads hand over, interval by interval.
type collector struct {
	run           *run
	result        *Result
	partials      map[int]*partialInterval // the intervals that are not complete
	lastIntervals []int                    // the last interval of each thread that has ended
	total         [numKinds]*hdrhistogram.Histogram
	done          int64
	spare         []*hdrhistogram.Histogram // empty ones, for parts
}

// partialInterval is an interval of which some threads have handed over theirs.
type partialInterval struct {
	threads  int
	from, to int64
	counts   [numKinds]int64
	grants   *hdrhistogram.Histogram // latencies; nil: none
}

func newCollector(r *run, result *Result) *collector {
	return &collector{run: r, result: result, partials: map[int]*partialInterval{}}
}

// add takes one tally, and keeps nothing of it.
func (c *collector) add(t *tally) {
	if t.late {
		for kind, h := range t.latency {
			c.result.Late += t.counts[kind]
			c.merge(&c.total[kind], h)
		}
		return
	}
	index := t.index
	if t.to <= t.from { // the thread ended as the interval began
		index--
	}
	if t.last {
		c.lastIntervals = append(c.lastIntervals, index)
	}
	if index < t.index {
		return
	}
	p := c.partials[t.index]
	if p == nil {
		p = &partialInterval{from: t.from}
		c.partials[t.index] = p
	}
	p.threads++
	p.to = max(p.to, t.to)
	for kind, n := range t.counts {
		p.counts[kind] += n
		if t.index >= 0 {
			c.merge(&c.total[kind], t.latency[kind])
		}
	}
	c.merge(&p.grants, t.latency[granted])
	for _, index := range slices.Sorted(maps.Keys(c.partials)) {
		if !c.isComplete(index) {
			break
		}
		c.complete(index)
	}
}

// isComplete reports whether each thread has handed over that interval, or has ended
// before it.
func (c *collector) isComplete(index int) bool {
	threads := c.partials[index].threads
	for _, last := range c.lastIntervals {
		if last < index {
			threads++
		}
	}
	return threads == c.run.cfg.Threads
}

// merge adds one histogram to another, which is made when it is needed.
func (c *collector) merge(into **hdrhistogram.Histogram, h *hdrhistogram.Histogram) {
	if h == nil || h.TotalCount() == 0 {
		return
	}
	if *into == nil {
		if n := len(c.spare); n > 0 {
			*into, c.spare = c.spare[n-1], c.spare[:n-1]
		} else {
			*into = newHistogram()
		}
	}
	(*into).Merge(h)
}

// complete makes a point of the series of an interval, and tells of it.
func (c *collector) complete(index int) {
	p := c.partials[index]
	delete(c.partials, index)
	point := Point{From: seconds(p.from - c.result.start), Seconds: seconds(p.to - p.from), Counts: countsOf(p.counts)}
	if p.grants != nil {
		point.P50, point.P99, point.Max = p.grants.ValueAtQuantile(50), p.grants.ValueAtQuantile(99), p.grants.Max()
		p.grants.Reset()
		c.spare = append(c.spare, p.grants)
	}
	if index >= 0 {
		c.result.Series = append(c.result.Series, point)
		c.done += point.Counts.Attempts()
	}
	c.reportProgress(index < 0, p, &point)
}

func (c *collector) reportProgress(warming bool, p *partialInterval, point *Point) {
	cfg := &c.run.cfg
	if cfg.Progress == nil {
		return
	}
	progress := Progress{
		Warming: warming, Of: cfg.Duration, Done: c.done, Ops: cfg.Ops,
		Elapsed: time.Duration(p.to - c.result.start),
		Rate:    float64(point.Counts.Attempts()) / point.Seconds,
		P50:     time.Duration(point.P50), P99: time.Duration(point.P99),
		Violations: c.run.violations.total(), Ended: c.run.closedCount(),
	}
	if warming {
		progress.Of = cfg.Warmup
		progress.Elapsed += cfg.Warmup
	}
	cfg.Progress(progress)
}

// finish completes the result.
func (c *collector) finish(workers []*worker) {
	for _, index := range slices.Sorted(maps.Keys(c.partials)) {
		c.complete(index)
	}
	r := c.result
	var stop int64
	for _, w := range workers {
		stop = max(stop, w.stop)
		r.Unanswered += w.unanswered
		r.Indeterminate += w.indeterminate
		r.Unsent += w.unsent
		r.CPU.Generator += w.cpu.Seconds()
	}
	r.CPU.Process = workers[0].processCPU.Seconds()
	r.Seconds = seconds(max(stop-r.start, 0))
	var counts [numKinds]int64
	for _, point := range r.Series {
		for kind, n := range point.Counts.list() {
			counts[kind] += n
		}
	}
	r.Counts = countsOf(counts)
	r.Latency = latenciesOf(c.total)
	c.run.mu.Lock()
	r.Ends = c.run.ends
	c.run.mu.Unlock()
	c.run.violations.mu.Lock()
	r.Violations, r.ViolationCounts = c.run.violations.kept, c.run.violations.count
	c.run.violations.mu.Unlock()
}

func (r *run) closedCount() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ends.Count
}
