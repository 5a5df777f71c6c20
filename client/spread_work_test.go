package client_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
)

// workMeter measures how much of its time each key is at work. A sound step puts its key at work for one interval.
type workMeter struct {
	mu           sync.Mutex
	began        time.Time
	lastStep     map[string]time.Time // the last sound step, or began
	atWork       time.Duration        // of all keys together
	longestStall time.Duration        // of any key, beyond the interval
}

const stepInterval = sec

func newWorkMeter(keys []string) *workMeter {
	m := &workMeter{began: time.Now(), lastStep: map[string]time.Time{}}
	for _, key := range keys {
		m.lastStep[key] = m.began
	}
	return m
}

func (m *workMeter) soundStep(_ context.Context, t *client.Ticket) error {
	m.count(t.Key())
	return nil
}

// count accounts for the time since the key's last sound step.
func (m *workMeter) count(key string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	gap := time.Since(m.lastStep[key])
	m.lastStep[key] = time.Now()
	m.atWork += min(gap, stepInterval)
	m.longestStall = max(m.longestStall, gap-stepInterval)
}

// measureWork runs a scenario on 30 keys and three workers at rest. It returns the percentage of key-seconds at work,
// and the longest stall of a key.
func measureWork(t *testing.T, scenario func(*group, *workMeter), prepare ...func(*group)) (percent float64, longestStall time.Duration) {
	inGroup(t, 30, func(g *group) {
		for _, f := range prepare {
			f(g)
		}
		g.settle(3)
		m := newWorkMeter(g.keys)
		for _, w := range g.workers {
			w.setStep(m.soundStep)
		}
		scenario(g, m)
		for _, key := range g.keys {
			m.count(key)
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		percent = 100 * m.atWork.Seconds() / time.Since(m.began).Seconds() / float64(len(g.keys))
		longestStall = m.longestStall
	})
	t.Logf("%.1f %% of key-seconds are at work, and the longest stall lasts %v", percent, longestStall.Round(100*time.Millisecond))
	return percent, longestStall
}

// replaceWorkers starts a new worker for each running one, which it then stops, as a deployment does.
func replaceWorkers(g *group, m *workMeter) {
	for _, old := range slices.Clone(g.workers) {
		g.join().setStep(m.soundStep)
		time.Sleep(10 * sec)
		g.stop(old)
		time.Sleep(10 * sec)
	}
}

func TestClient_14_9_KeysWorkBesideFailingWorkers(t *testing.T) {
	need.Slow(t)
	// timesOut ignores its stop, like a pool that cannot connect.
	timesOut := func(context.Context, *client.Ticket) error {
		time.Sleep(spreadLease + 10*time.Millisecond)
		return errStep
	}
	failForAnHour := func(workers int, step func(context.Context, *client.Ticket) error) func(*group, *workMeter) {
		return func(g *group, _ *workMeter) {
			for _, w := range g.workers[:workers] {
				w.setStep(step)
			}
			time.Sleep(time.Hour)
		}
	}
	for name, c := range map[string]struct {
		scenario     func(*group, *workMeter)
		leastPercent float64
	}{
		"one fails slowly": {failForAnHour(1, timesOut), 88},
		"two fail slowly":  {failForAnHour(2, timesOut), 70},
		"two fail at once": {failForAnHour(2, failingStep), 98},
		"a fourth crashes": {crashLoop, 70}, // one of four shares may stall
	} {
		t.Run(name, func(t *testing.T) {
			if percent, _ := measureWork(t, c.scenario); percent < c.leastPercent {
				t.Errorf("%.1f %% of key-seconds are at work, want %.0f %% or more", percent, c.leastPercent)
			}
		})
	}
}

// crashLoop kills a further worker 1 s after each start, for half an hour. After a minute, it replaces the sound ones.
func crashLoop(g *group, m *workMeter) {
	sound := slices.Clone(g.workers)
	for life := range 1800 {
		if i := life/20 - 3; life%20 == 0 && i >= 0 && i < len(sound) {
			g.join().setStep(m.soundStep)
			g.stop(sound[i])
		}
		crashing := g.join()
		time.Sleep(sec)
		g.kill(crashing)
		go crashing.client.Close()
	}
}

func TestClient_14_NoKeyStallsInASoundGroup(t *testing.T) {
	need.Slow(t)
	const most = 3 * sec
	check := func(name string, scenario func(*group, *workMeter), prepare ...func(*group)) {
		t.Run(name, func(t *testing.T) {
			if _, stall := measureWork(t, scenario, prepare...); stall > most {
				t.Errorf("a key has stalled for %v, want at most %v", stall, most)
			}
		})
	}
	check("joins and stops", func(g *group, m *workMeter) {
		for range 10 {
			replaceWorkers(g, m)
		}
	})
	check("MAX_HOLD", func(*group, *workMeter) { time.Sleep(10 * time.Minute) }, func(g *group) { g.srv.MaxHold(2 * time.Minute) })
	check("one step in 20 fails", func(g *group, m *workMeter) {
		for _, w := range g.workers {
			var calls atomic.Int64
			w.setStep(func(ctx context.Context, t *client.Ticket) error {
				if calls.Add(1)%20 == 0 {
					return errStep
				}
				return m.soundStep(ctx, t)
			})
		}
		time.Sleep(10 * time.Minute)
	})
}
