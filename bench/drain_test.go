package bench

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// A run that is cancelled after its measurement does not wait until the replies are overdue.
func TestCancelledInTheDrain(t *testing.T) {
	t.Parallel()
	listener, _ := listen(t, false)
	go greet(listener, func(conn net.Conn) { _, _ = io.Copy(io.Discard, conn) })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cfg := oneSlot(listener.Addr().String(), time.Second)
	cfg.Progress = func(p Progress) {
		if p.Elapsed >= p.Of {
			time.AfterFunc(200*time.Millisecond, cancel)
		}
	}
	result := mustRun(ctx, t, cfg)
	wantNoViolations(t, result)
	if result.Unanswered != 1 {
		t.Errorf("%d requests are unanswered, want 1", result.Unanswered)
	}
}

// A closed loop shows a stall that ends after the measurement, wherever it began.
func TestStallAcrossTheEnd(t *testing.T) {
	t.Parallel()
	const stall = 2 * time.Second
	for name, c := range map[string]struct {
		warmup time.Duration
		slots  int
		reply  string // the kind that stalls, from its first request on
	}{
		"a grant":          {0, 1, "granted"},
		"a release":        {0, 1, "released"},
		"from the warm-up": {stall / 4, 1, "granted"},
		"a contended key":  {0, 8, "granted"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			freeze := sync.OnceFunc(func() { time.Sleep(stall) })
			server := newLiar(t, func(l *liar) {
				if c.reply == "granted" {
					l.acquire = func(*liar, *liarAttempt) bool { freeze(); return false }
				} else {
					l.release = func(*liar, *liarConn, uint64, string) bool { freeze(); return false }
				}
			})
			cfg := oneSlot(server.addr, stall/2)
			cfg.Warmup, cfg.Pipeline, cfg.Dist = c.warmup, c.slots, Single
			result := mustRun(t.Context(), t, cfg)
			if c.reply == "released" && result.Counts.Granted == 0 {
				t.Skip("the machine was too slow to send a release within the measurement")
			}
			if got := time.Duration(result.Latency[c.reply].Max); got < stall {
				t.Errorf("the longest latency is %v, want at least %v", got, stall)
			}
		})
	}
}

// The drain releases every grant at once, so the waits that it ends must stay out of a closed loop's latencies.
func TestDrainLeavesAQueueOutOfTheLatencies(t *testing.T) {
	t.Parallel()
	const slots = 24
	const distant = 75 * time.Millisecond // a handover takes longer than an interval
	for name, c := range map[string]struct {
		hold, delay time.Duration
		threads     int
	}{
		"a steady queue":                {hold: 25 * time.Millisecond, threads: 1},
		"a queue that outlasts the run": {hold: 400 * time.Millisecond, threads: 1},
		"a distant server":              {delay: distant, threads: 1},
		"no release is measured":        {hold: 4 * time.Second, delay: distant, threads: 1},
		"most threads measure none":     {hold: time.Second, delay: distant, threads: 8},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			route, relay := servertest.Route{Addr: serve(t, nil), Delay: c.delay}, servertest.Listen(t)
			servertest.Relay(t, relay, func(int) servertest.Route { return route })
			cfg := oneSlot(relay.Addr().String(), time.Second)
			cfg.Dist, cfg.Hold, cfg.Warmup = Single, c.hold, time.Second
			cfg.Threads, cfg.Connections, cfg.Pipeline = c.threads, c.threads, slots/c.threads
			result := mustRun(t.Context(), t, cfg)
			if most := int64(slots / 4); result.Late > most { // a busy machine may really stall a few
				t.Errorf("the latencies include %d replies of the drain, want at most %d", result.Late, most)
			}
		})
	}
}

// A worker that is paused across the end, as by Ctrl-Z, adds no interval beyond it.
func TestPauseAcrossTheEnd(t *testing.T) {
	for _, duration := range []time.Duration{2 * time.Second, 2050 * time.Millisecond} {
		cfg := Config{Threads: 1, Duration: duration}
		r := &run{cfg: cfg, interval: int64(cfg.interval()), tallies: make(chan *tally, 100)}
		w := &worker{run: r, cfg: &r.cfg, tally: &tally{}, openConns: 1}
		w.begin(1)
		w.now = int64(2 * duration)
		w.advance()
		close(r.tallies)
		var end int64
		for submitted := range r.tallies {
			end = max(end, submitted.to)
		}
		if got := time.Duration(end - w.start); got != duration {
			t.Errorf("the intervals end after %v, want %v", got, duration)
		}
	}
}

// In a closed loop, a reply of the drain counts only if it was stalled, and slower than all of its kind.
func TestCountsInDrain(t *testing.T) {
	const sentAt, wait = 1000 * ms, 2000 * ms
	const tolerance = 110 * ms // the slowest release and an interval
	for name, c := range map[string]struct {
		kind             replyKind
		latency, longest int64
		want             bool
	}{
		"a grant in time":               {kind: granted, latency: tolerance},
		"a stalled grant":               {kind: granted, latency: tolerance + 1, want: true},
		"no slower than an earlier one": {kind: granted, latency: 500 * ms, longest: 500 * ms},
		"slower than all earlier ones":  {kind: granted, latency: 500*ms + 1, longest: 500 * ms, want: true},
		"a timeout in time":             {kind: timeout, latency: wait + tolerance},
		"a stalled timeout":             {kind: timeout, latency: wait + tolerance + 1, want: true},
	} {
		w := &worker{run: &run{interval: 100 * ms}, cfg: &Config{Wait: time.Duration(wait)}, start: 1, stop: sentAt + 1}
		w.longest[released], w.longest[c.kind] = 10*ms, c.longest
		s := &slot{sentAt: sentAt, leaseStart: sentAt}
		if got := w.countsInDrain(c.kind, s, sentAt+c.latency); got != c.want {
			t.Errorf("%s: countsInDrain is %v, want %v", name, got, c.want)
		}
	}
}

func TestConnIsIdleOnlyIfAllSlotsAre(t *testing.T) {
	for state, want := range map[slotState]bool{idle: true, acquiring: false, holding: false, releasing: false} {
		c := &conn{slots: []slot{{state: idle}, {state: state}}}
		if got := c.isIdle(); got != want {
			t.Errorf("with a slot in state %d, isIdle is %v, want %v", state, got, want)
		}
	}
}
