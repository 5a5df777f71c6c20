package failover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/base/queue"
	"ticketing.example/internal/base/timeconv"
)

const (
	// A probe is slow after minSlowAfter, or after slowFactor times the usual latency if that is longer. So a distant
	// cluster is not one endless outage.
	minSlowAfter = 300 * time.Millisecond
	slowFactor   = 4
	// calibrations is the number of locks whose fastest gives the usual latency.
	calibrations = 3
)

// probe is one client's wait for a short lock on a new key, through any number of retries.
type probe struct {
	began        time.Time
	lag          time.Duration // this process's total lag at began
	firstGrantAt time.Time     // the first grant of this probe or of any that began later; zero until then
	err          error         // why the last try has failed, or nil
}

// probes is the state that all probes share.
type probes struct {
	slowAfter          time.Duration
	awaitingFirstGrant queue.Queue[*probe] // the probes without firstGrantAt, oldest first
	lastKey            atomic.Uint64
}

// calibrate sets the time after which a probe is slow.
func (r *Rehearsal) calibrate(ctx context.Context) error {
	fastest := startTimeout
	for range calibrations {
		began := time.Now()
		err := r.lockBriefly(ctx, r.holders[0], startTimeout, func() { fastest = min(fastest, time.Since(began)) })
		if err != nil {
			return err
		}
	}
	r.probes.slowAfter = max(minSlowAfter, slowFactor*fastest)
	r.result.SlowAfter = r.probes.slowAfter.Seconds()
	return nil
}

// pace has the holders probe in turn, at the configured rate.
func (r *Rehearsal) pace() {
	ticker := time.NewTicker(timeconv.FromSeconds(1 / r.cfg.Rate))
	defer ticker.Stop()
	for i := 0; ; i++ {
		select {
		case <-ticker.C:
		case <-r.ctx.Done():
			return
		}
		r.mu.Lock()
		if r.phase == measuring {
			r.maybeProbe(r.holders[i%len(r.holders)], thenTryKey)
		}
		r.mu.Unlock()
	}
}

// onLog is a slog.Handler that calls a function for each record.
type onLog func()

func (f onLog) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }
func (f onLog) WithAttrs([]slog.Attr) slog.Handler               { return f }
func (f onLog) WithGroup(string) slog.Handler                    { return f }

func (f onLog) Handle(context.Context, slog.Record) error {
	f()
	return nil
}

// handleClientEvent probes out of turn when a client has logged something, such as a closed connection.
func (r *Rehearsal) handleClientEvent(h *holder) {
	wasProbing := h.probing.Swap(true)
	if wasProbing { // in a storm, each failed dial would queue for the lock
		return
	}
	go func() { // the client may log under its own locks
		r.mu.Lock()
		defer r.mu.Unlock()
		r.maybeProbe(h, onlyProbe)
		h.probing.Store(h.probe != nil)
	}()
}

// The values of tryKey in maybeProbe.
const (
	onlyProbe  = false
	thenTryKey = true
)

// maybeProbe begins a probe, unless the holder has one. With tryKey, the holder then tries another's key.
func (r *Rehearsal) maybeProbe(h *holder, tryKey bool) {
	counts := r.phase == measuring || r.phase == finishing
	if !counts || h.probe != nil || r.cfg.Rate == 0 {
		return
	}
	now := time.Now()
	h.probe = &probe{began: now, lag: r.lag.at(now)}
	h.probing.Store(true)
	r.probes.awaitingFirstGrant.Push(h.probe)
	r.running.Go(func() {
		r.runProbe(h)
		if tryKey {
			r.tryAnotherKey(h)
		}
	})
}

// runProbe returns when the probe was granted, or the run is over. Closing the client ends its wait, because a
// cancelled acquire would close the connection that the holder needs for its release.
func (r *Rehearsal) runProbe(h *holder) {
	for {
		err := r.lockBriefly(context.Background(), h, time.Hour, func() { r.handleProbeGranted(h) })
		if err == nil || !r.sleep(retryDelay) {
			return
		}
		r.mu.Lock()
		h.probe.err = err
		if errors.Is(err, client.ErrBusy) {
			r.result.Busy++
		}
		r.mu.Unlock()
	}
}

// lockBriefly calls granted under the lock of a new key. It fails only if the key was not granted.
func (r *Rehearsal) lockBriefly(ctx context.Context, h *holder, wait time.Duration, granted func()) error {
	key := fmt.Sprint(r.keyPrefix, r.probes.lastKey.Add(1))
	known, wasGranted := r.beforeRequest(nil), false
	err := h.client.Hold(ctx, key, func(_ context.Context, ticket *client.Ticket) error {
		r.verify(ticket, known)
		wasGranted = true
		granted()
		return nil
	}, client.Lease(r.cfg.Lease), client.Wait(wait))
	if wasGranted {
		return nil
	}
	return err
}

// tryAnotherKey asks for the key of a random holder. A correct server grants it only between two holds.
func (r *Rehearsal) tryAnotherKey(h *holder) {
	keyHolder := r.holders[rand.N(len(r.holders))]
	known := r.beforeRequest(keyHolder)
	// The lease is short, because a grant whose reply is lost keeps the key's holder waiting.
	lease := max(time.Second, min(r.probes.slowAfter, r.cfg.Lease))
	ticket, err := h.client.Acquire(context.Background(), keyHolder.key, 0, client.Wait(0), client.Lease(lease))
	if err != nil {
		return
	}
	r.verify(ticket, known)
	_ = ticket.Release(context.Background()) // if this fails, the lease expires
}

func (r *Rehearsal) handleProbeGranted(h *holder) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.phase == releasing {
		return
	}
	now, p := time.Now(), h.probe
	for p.firstGrantAt.IsZero() {
		r.probes.awaitingFirstGrant.Pop().firstGrantAt = now
	}
	r.result.Grants++
	r.timeline.addGrant(now.Sub(p.began))
	connects := h.client.Stats().Connects
	reconnected := connects != h.connects
	if reconnected || r.isSlow(p, now) {
		r.markUnserved(h)
	}
	if reconnected {
		r.open.Reconnects++
	}
	h.probe, h.connects = nil, connects
	h.probing.Store(false)
	r.markServed(h, now)
}

// isSlow does not count the time in which this process lagged, because the reply may have lain unread.
func (r *Rehearsal) isSlow(p *probe, now time.Time) bool {
	ownLag := r.lag.at(now) - p.lag
	return now.Sub(p.began)-ownLag >= r.probes.slowAfter
}

// oldestProbe returns the probe that has waited longest, or nil.
func (r *Rehearsal) oldestProbe() (oldest *probe) {
	for _, h := range r.holders {
		if h.probe != nil && (oldest == nil || h.probe.began.Before(oldest.began)) {
			oldest = h.probe
		}
	}
	return oldest
}
