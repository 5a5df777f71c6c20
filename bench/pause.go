package bench

import "time"

// minPause is the shortest gap between two rounds of a worker that counts as a pause. A worker that runs sleeps
// for at most pollInterval.
const minPause = time.Second

// pauses tracks the times when a worker did not run, as after Ctrl-Z. Replies are then unread and not lost, and the
// figures show the pause and not the server. Times are ns on run.clock.
type pauses struct {
	lastRound    int64
	patientUntil int64 // no reply is overdue before this
	total        int64 // the time in pauses since measuring began
}

// notePause gives the server its whole reply timeout again if the worker has just been paused.
func (w *worker) notePause() {
	p := &w.pauses
	from := p.lastRound
	p.lastRound = w.now
	if w.now-from < int64(minPause) {
		return
	}
	p.total += max(w.now-max(from, w.start), 0)
	p.patientUntil = w.now + int64(w.cfg.Patience)
	if w.phase == draining {
		w.drainDeadline = max(w.drainDeadline, p.patientUntil+int64(pollInterval))
	}
}
