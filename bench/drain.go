package bench

import (
	"fmt"
	"time"
)

// cancelledDrainTimeout bounds the drain of a run that was told to stop.
const cancelledDrainTimeout = 2 * time.Second

// isOverdue reports whether the answer to the request of a slot should have come.
// What is still unwritten, because the server does not read, is not.
func (w *worker) isOverdue(c *conn, s *slot) bool {
	replyTimeout := w.cfg.Patience
	if s.state == acquiring {
		replyTimeout += w.cfg.Wait
	}
	return s.sentAt != 0 && c.Written() && w.now-s.sentAt > int64(replyTimeout)
}

// forEachInFlight calls f for every request without an answer.
func (w *worker) forEachInFlight(f func(*conn, *slot)) {
	for _, c := range w.conns {
		if c.Closed() {
			continue
		}
		for i := range c.slots {
			if s := &c.slots[i]; s.state == acquiring || s.state == releasing {
				f(c, s)
			}
		}
	}
}

// allOverdue reports whether there is nothing left to wait for. It looks at
// every slot, and so only now and then.
func (w *worker) allOverdue() bool {
	if w.now < w.nextOverdueCheck {
		return false
	}
	w.nextOverdueCheck = w.now + int64(pollInterval)
	all := w.holds.Len() == 0
	w.forEachInFlight(func(c *conn, s *slot) { all = all && w.isOverdue(c, s) })
	return all
}

// finish judges what is still under way, closes the connections and hands over
// what was found out last.
func (w *worker) finish() {
	w.forEachInFlight(func(c *conn, s *slot) {
		if !w.isOverdue(c, s) {
			w.unanswered++
			return
		}
		name := w.names.name(s.key)
		v := Violation{Kind: Lost, Key: name, Connections: []int{int(c.id)}, Times: []float64{seconds(w.now), seconds(s.sentAt)}}
		what := fmt.Sprintf("the acquire of owner %#x, waiting at most %v", s.owner, w.cfg.Wait)
		if s.state == releasing {
			v.Tokens = []uint64{s.token}
			what = fmt.Sprintf("the release of token %d", s.token)
		} else {
			v.Owners = []string{ownerText(s.owner)}
		}
		v.Text = fmt.Sprintf("key %q: %s, sent at %s on connection %d, is not answered at %s", name, what, instant(s.sentAt), c.id, instant(w.now))
		w.verify.violations.add(v)
	})
	for _, c := range w.conns {
		c.Close()
	}
	w.submitTally(w.now)
}
