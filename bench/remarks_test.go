package bench

import (
	"bytes"
	"strings"
	"testing"
)

// Each figure that could mislead gets a remark, and a sound run gets none.
func TestRemarks(t *testing.T) {
	busyThreads := CPU{Generator: 19, Process: 20}
	for name, c := range map[string]struct {
		change func(*Result)
		want   string // the last remark contains it; empty means no remark
	}{
		"sound":                 {func(*Result) {}, ""},
		"try-locks":             {func(r *Result) { r.Setup.Wait, r.Counts.Timeout = 0, 7 }, ""},
		"timeouts":              {func(r *Result) { r.Counts.Timeout = 7 }, "7 attempts timed out"},
		"busy":                  {func(r *Result) { r.Counts.Busy = 7 }, "7 attempts were refused as busy, but count in attempts/s; ticketing status"},
		"no reply":              {func(r *Result) { r.Counts = Counts{} }, "nothing was measured"},
		"too few slots":         {func(r *Result) { r.Setup.Rate, r.Setup.Hold = 500, 2 }, "at most 128 grants/s"},
		"just enough slots":     {func(r *Result) { r.Setup.Rate, r.Setup.Hold = 128, 2 }, "rate NOT sustained"},
		"one key":               {func(r *Result) { r.Setup.Rate, r.Setup.Hold, r.Setup.Dist = 500, 2, Single }, "rate NOT sustained"},
		"a hot key":             {func(r *Result) { r.Setup.Rate, r.Setup.Hold, r.Setup.Dist = 500, 2, Zipf }, "rate NOT sustained"},
		"a key per slot":        {func(r *Result) { r.Setup.Rate, r.Setup.Hold, r.Setup.Keys = 500, 2, 256 }, "rate NOT sustained"},
		"a key to spare":        {func(r *Result) { r.Setup.Rate, r.Setup.Hold, r.Setup.Keys = 500, 2, 257 }, "at most 128 grants/s"},
		"busy threads":          {func(r *Result) { r.CPU = busyThreads }, "raise --threads"},
		"busy for a moment":     {func(r *Result) { r.Seconds, r.CPU = 0.099, busyThreads }, ""},
		"busy for long enough":  {func(r *Result) { r.Seconds, r.CPU = 0.1, busyThreads }, "bench may be the limit"},
		"busy host":             {func(r *Result) { r.CPU = CPU{Generator: 8, Process: 38} }, "its host's CPU time"},
		"own server":            {func(r *Result) { r.Setup.InProcess, r.CPU = true, busyThreads }, ""},
		"own server, open loop": {func(r *Result) { r.Setup.InProcess, r.Setup.Rate, r.CPU = true, 500, busyThreads }, "raise --threads"},
		"sustained":             {func(r *Result) { r.Setup.Rate, r.Sustained, r.CPU = 100, new(true), busyThreads }, "rate sustained"},
		"too few keys for the sets": {func(r *Result) {
			r.Setup.Rate, r.Setup.Hold = 500, 2
			r.Setup.Keys, r.Setup.SetSize = 1000, 4
		}, "rate NOT sustained"},
		"try-locks of a hot key": {func(r *Result) {
			r.Setup.Rate, r.Setup.Hold = 500, 2
			r.Setup.Dist, r.Setup.Wait = Zipf, 0
		}, "at most 128 grants/s"},
		"few slots, a timeout": {func(r *Result) {
			r.Setup.Rate, r.Setup.Hold = 500, 2
			r.Setup.Wait, r.Counts.Timeout = 0, 1
		}, "at most 128 grants/s"},
	} {
		r := &Result{
			Host: Host{CPUs: 4}, Setup: Setup{Connections: 16, Pipeline: 16, Threads: 2, Keys: 100_000, Wait: 30},
			Seconds: 10, Counts: Counts{Granted: 1000}, CPU: CPU{Generator: 10, Process: 12},
		}
		c.change(r)
		var b bytes.Buffer
		r.writeRemarks(&b)
		remarks := strings.TrimSpace(b.String())
		last := remarks[strings.LastIndex(remarks, "\n")+1:]
		if c.want == "" && remarks != "" {
			t.Errorf("%s: the remarks are %q, want none", name, remarks)
		}
		if !strings.Contains(last, c.want) {
			t.Errorf("%s: the last remark is %q, want it to contain %q", name, last, c.want)
		}
	}
}

func TestMoreThreadsAreAdvisedOnlyIfPossible(t *testing.T) {
	for _, c := range []struct {
		threads, connections int
		want                 bool
	}{{1, 1, false}, {1, 2, true}, {MaxThreads - 1, 100, true}, {MaxThreads, 100, false}} {
		r := &Result{
			Host: Host{CPUs: 128}, Setup: Setup{Connections: c.connections, Pipeline: 1, Threads: c.threads},
			Seconds: 1, CPU: CPU{Generator: float64(c.threads)},
		}
		remark := r.generatorLimit()
		if got := strings.Contains(remark, "raise --threads"); got != c.want {
			t.Errorf("%d threads, %d connections: %q advises more threads: %v, want %v", c.threads, c.connections, remark, got, c.want)
		}
	}
}

func TestNoReplyIsNotVerified(t *testing.T) {
	var b bytes.Buffer
	if err := (&Result{Seconds: 1}).WriteTable(&b); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(b.String(), "verified") {
		t.Errorf("a run without a reply is called verified:\n%s", b.String())
	}
}
