package bench

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// A run that is cancelled after its measurement does not wait until the replies are overdue.
func TestCancelledInTheDrain(t *testing.T) {
	t.Parallel()
	servertest.Conclusive(t, func() bool { // a worker that starts after the measurement sends nothing
		listener, _ := listen(t, false)
		received := make(chan int64, 1)
		go greet(listener, func(conn net.Conn) {
			n, _ := io.Copy(io.Discard, conn)
			received <- n
		})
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
		sent := <-received > 0
		if sent && result.Unanswered != 1 {
			t.Errorf("%d requests are unanswered, want 1", result.Unanswered)
		}
		return sent
	})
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
			servertest.Conclusive(t, func() bool {
				began := time.Now()
				var frozeEarly atomic.Bool // so the dial was quick, and the request was sent before the end
				freeze := sync.OnceFunc(func() {
					frozeEarly.Store(time.Since(began) < stall/4)
					time.Sleep(stall)
				})
				server := newLiar(t, func(l *liar) {
					if c.reply == "granted" {
						l.acquire = func(*liar, *liarAttempt) bool { freeze(); return false }
					} else {
						l.release = func(*liar, *liarConn, uint64, string) bool { freeze(); return false }
					}
				})
				cfg := oneSlot(server.addr, stall/2)
				cfg.Warmup, cfg.Pipeline, cfg.Dist = c.warmup, c.slots, Single
				got := time.Duration(mustRun(t.Context(), t, cfg).Latency[c.reply].Max)
				if got < stall && frozeEarly.Load() {
					t.Fatalf("the longest latency is %v, want at least %v", got, stall)
				}
				return got >= stall
			})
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
			servertest.Conclusive(t, func() bool { // countStalls misses a stall of a single thread
				stalls := countStalls(t)
				late := mustRun(t.Context(), t, cfg).Late
				most := slots/4 + stalls() // each real stall may delay a handover
				if late > most {
					t.Logf("the latencies include %d replies of the drain, want at most %d", late, most)
				}
				return late <= most
			})
		})
	}
}

// countStalls counts how often this process is held up for about an interval, until stop is called.
func countStalls(t *testing.T) (stop func() int64) {
	ctx, cancel := context.WithCancel(t.Context())
	total := make(chan int64, 1)
	go func() {
		var stalls int64
		for ctx.Err() == nil {
			began := time.Now()
			time.Sleep(10 * time.Millisecond)
			if time.Since(began) > 80*time.Millisecond {
				stalls++
			}
		}
		total <- stalls
	}()
	return func() int64 {
		cancel()
		return <-total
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

// A pause in the drain does not end it: the replies that have come meanwhile are yet to be read.
func TestPauseInTheDrain(t *testing.T) {
	cfg := Config{Threads: 1, Duration: time.Second, Patience: 5 * time.Second}
	r := &run{cfg: cfg, interval: int64(cfg.interval()), tallies: make(chan *tally, 100)}
	w := &worker{run: r, cfg: &r.cfg, tally: &tally{}, openConns: 1, inFlight: 1}
	w.begin(1)
	w.now = w.start + int64(cfg.Duration)
	w.advance()
	if w.phase != draining {
		t.Fatalf("the phase after the measurement is %v, want draining", w.phase)
	}
	w.now += int64(time.Minute)
	w.advance()
	if left := time.Duration(w.drainDeadline - w.now); left < cfg.Patience {
		t.Errorf("the drain has %v left after the pause, want at least %v", left, cfg.Patience)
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
