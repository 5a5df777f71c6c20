//go:build linux && !plainlock

package guard

import (
	"slices"
	"syscall"
	"time"
)

// signalFilter keeps CMD from receiving a signal twice. A sender such as systemd signals every process of a
// unit, so CMD would get the signal both directly and through ticketing lock. The filter therefore holds each
// relayed signal for holdTicks. If the guard itself receives the same signal, earlier or during the hold, CMD
// must have received it too, and the relayed copy is dropped.
type signalFilter struct {
	held   []heldSignal                 // oldest first
	direct map[syscall.Signal]time.Time // when the guard received signals that are not relayed yet
	ticker *time.Ticker                 // nil while nothing is held
}

type heldSignal struct {
	signal syscall.Signal
	ticks  int // remaining until the signal is forwarded
}

// The delay is counted in ticks rather than in time. A guard that gets no CPU misses ticks, so the delay
// grows while the guard cannot handle its own copy of the signal.
const (
	holdTick        = 10 * time.Millisecond
	holdTicks       = 10
	duplicateWindow = 10 * time.Second // an older direct signal is taken to have another sender
)

// addRelayed holds a signal from ticketing lock, unless the guard has recently received it directly.
func (p *signalFilter) addRelayed(s syscall.Signal, now time.Time) {
	at, ok := p.direct[s]
	delete(p.direct, s)
	if ok && now.Sub(at) <= duplicateWindow {
		return
	}
	p.hold(s)
}

// checkSIGTERMDeath is no real signal. The watcher holds it to get the filter's delay, and calls
// handleDeathBySIGTERM when it is due.
const checkSIGTERMDeath = syscall.Signal(0)

func (p *signalFilter) hold(s syscall.Signal) {
	p.held = append(p.held, heldSignal{s, holdTicks})
	if p.ticker == nil {
		p.ticker = time.NewTicker(holdTick)
	}
}

// addDirect cancels the held copy of a signal that the guard has received, or remembers the signal.
func (p *signalFilter) addDirect(s syscall.Signal, now time.Time) {
	if i := slices.IndexFunc(p.held, func(h heldSignal) bool { return h.signal == s }); i >= 0 {
		p.held = slices.Delete(p.held, i, i+1)
		return
	}
	if p.direct == nil {
		p.direct = make(map[syscall.Signal]time.Time)
	}
	p.direct[s] = now
}

func (p *signalFilter) ticks() <-chan time.Time {
	if p.ticker == nil {
		return nil
	}
	return p.ticker.C
}

// tick counts one tick, and returns the signals that are due to be forwarded.
func (p *signalFilter) tick() (due []syscall.Signal) {
	for i := range p.held {
		p.held[i].ticks--
	}
	for len(p.held) > 0 && p.held[0].ticks <= 0 {
		due = append(due, p.held[0].signal)
		p.held = p.held[1:]
	}
	if len(p.held) == 0 {
		p.ticker.Stop()
		p.ticker = nil
	}
	return due
}
