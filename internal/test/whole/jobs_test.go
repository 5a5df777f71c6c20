//go:build linux && portable

package whole

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/chaos/history"
)

// noteKeep notes that the keep of a run was confirmed, and has it checked that the job does not run again within its keep
// time. That time counts from the grant, which has come by the start of the work.
func (w *world) noteKeep(j job, asked history.Instant) {
	granted := j.From
	if j.lease > 30*sec { // the work may have waited for the extension of a short first lease
		granted = max(asked, j.From.Add(-30*sec))
	}
	until := granted.Add(j.keep)
	w.rely(j.claim, max(j.To, until))
	w.later(func() {
		for _, next := range w.claims {
			isRepeat := j.Limit == 1 && next.Key == j.Key && next.Token > j.Token && next.From < until
			if isRepeat && !j.freed {
				w.wrong("%s ran %s again at %v, although %s had kept it until %v", next.who, j.Key, time.Duration(next.From), j.who, time.Duration(until))
			}
		}
	})
}

// scheduledJob is a job that each of its hosts starts with a try-lock.
type scheduledJob struct {
	w     *world
	keep  time.Duration
	runs  atomic.Int64
	hosts sync.WaitGroup
}

// start has a host start the job, whose work takes d.
func (s *scheduledJob) start(c *caller, d time.Duration) {
	s.hosts.Go(func() {
		_, err := c.TryHold(context.Background(), "own/job", func(held context.Context, _ *client.Ticket) error {
			s.runs.Add(1)
			select {
			case <-held.Done():
			case <-time.After(d):
			}
			return held.Err()
		}, client.Keep(s.keep), client.Lease(60*sec))
		s.w.trace("%s is done with the job: %v", c.name, err)
	})
	time.Sleep(200 * ms)
}

func (s *scheduledJob) wantRuns(want int64) {
	s.hosts.Wait()
	if got := s.runs.Load(); got != want {
		s.w.wrong("the job has run %d times, want %d", got, want)
	}
}

// restartLeader causes a failover, or restarts a single node without a pause.
func restartLeader(w *world) {
	if w.nodes > 1 {
		crashNode(w, w.leader().node, ms)
	} else {
		restartNode(w, w.members[0], ms)
	}
	w.awaitLeader()
}

func TestNextCallerTakesOverFromADeadRunner(t *testing.T) {
	for name, die := range map[string]func(*world, *caller){
		"its host dies":           func(w *world, c *caller) { w.net.Unplug(c.host, 100*sec); time.Sleep(16 * sec) },
		"killed":                  func(_ *world, c *caller) { c.Close() },
		"killed before a restart": func(w *world, c *caller) { c.Close(); restartLeader(w) },
		"killed after a restart":  func(w *world, c *caller) { restartLeader(w); time.Sleep(11 * sec); c.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			onEach(t, 100, func(w *world) {
				job, runner := &scheduledJob{w: w, keep: 600 * sec}, w.newCaller("runner", otherUser)
				job.start(runner, 300*sec)
				die(w, runner)
				time.Sleep(sec)
				for i := range 3 {
					job.start(w.newCaller(fmt.Sprint("next", i), otherUser), sec)
				}
				job.wantRuns(2)
			})
		})
	}
}

func TestJobThatFinishesInAnOutageRunsOnce(t *testing.T) {
	for _, keep := range []time.Duration{600 * sec, 10 * sec, sec} {
		t.Run(fmt.Sprint("keep ", keep), func(t *testing.T) {
			onEach(t, 100, func(w *world) {
				job, runner := &scheduledJob{w: w, keep: keep}, w.newCaller("runner", otherUser)
				job.start(runner, 2*sec)
				w.net.Unplug(runner.host, 40*sec)
				time.Sleep(20 * sec)
				job.start(w.newCaller("next", otherUser), sec)
				job.wantRuns(1)
			})
		})
	}
}

// The caller that doubts the runner after a restart must not get the key that its success frees.
func TestJobThatEndsInDoubtAfterItsKeepTimeRunsOnce(t *testing.T) {
	onEach(t, 100, func(w *world) {
		job := &scheduledJob{w: w, keep: sec}
		job.start(w.newCaller("runner", otherUser), 8*sec)
		restartLeader(w)
		job.start(w.newCaller("next", otherUser), sec)
		job.wantRuns(1)
	})
}

// The pause fails the next caller. The runner is adopted, and is a job again, so that a later caller takes over from it.
func TestJobInThePauseAfterACrash(t *testing.T) {
	script(t, func(*mix) {}, func(w *world) {
		job, runner, next := &scheduledJob{w: w, keep: 600 * sec}, w.newCaller("runner", otherUser), w.newCaller("next", otherUser)
		job.start(runner, 300*sec)
		crashNode(w, w.members[0], ms)
		if _, err := next.TryHold(context.Background(), "own/job", noWork, client.Keep(job.keep)); !errors.Is(err, client.ErrUnavailable) {
			w.wrong("in the pause, the error is %v, want %v", err, client.ErrUnavailable)
		}
		time.Sleep(11 * sec)
		runner.Close()
		time.Sleep(sec)
		job.start(next, sec)
		job.wantRuns(2)
	})
}

func noWork(context.Context, *client.Ticket) error { return nil }
