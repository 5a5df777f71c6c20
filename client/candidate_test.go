package client_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/internal/test/need"
)

// Two candidates run for 49 hours with a MAX_HOLD of 24. That makes three terms, with one leader at the end and no
// error logged.
func TestClient_11_CandidatesLeadForDays(t *testing.T) {
	need.Slow(t)
	var log strings.Builder
	logged := func(cfg *client.Config) {
		cfg.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))
	}
	inVirtualTime(t, logged, func(r *rig) {
		steps := make(chan uint64, 100)
		work := func(_ context.Context, ticket *client.Ticket) error {
			steps <- ticket.Token()
			return nil
		}
		var candidates [2]*client.Candidate
		for i := range candidates {
			candidates[i] = r.startCandidate(r.ctx, work, client.Interval(10*time.Hour), client.Lease(250*sec))
		}
		time.Sleep(49 * time.Hour)
		synctest.Wait()
		if len(steps) != 7 || r.srv.Granted("k") != 3 || candidates[0].IsLeader() == candidates[1].IsLeader() {
			t.Errorf("%d steps in %d terms, want 7 in 3, and one leader", len(steps), r.srv.Granted("k"))
		}
		r.client.Close()
		for _, candidate := range candidates {
			candidate.Wait()
		}
		if r.srv.Held("k") != 0 || log.Len() > 0 {
			t.Errorf("token %d holds the key, and the log has:\n%s", r.srv.Held("k"), &log)
		}
	})
}

func TestClient_11_ContextStopsTheCandidate(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
		defer cancel()
		r.startCandidate(ctx, func(_ context.Context, ticket *client.Ticket) error {
			for ticket.Held() {
				time.Sleep(7 * sec)
			}
			return nil
		}).Wait()
		if r.elapsed() != 63*sec || r.srv.Held("k") != 0 {
			t.Errorf("the candidate has ended after %v, and token %d holds the key", r.elapsed(), r.srv.Held("k"))
		}
	})
}

func TestClient_11_ClosedStandbyDoesNotBlameTheLeader(t *testing.T) {
	var log strings.Builder
	logged := func(cfg *client.Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
	inVirtualTime(t, logged, func(r *rig) {
		r.srv.Hold("k", time.Hour)
		standby := r.startCandidate(r.ctx, func(context.Context, *client.Ticket) error { return nil })
		time.Sleep(sec)
		r.client.Close()
		standby.Wait()
	})
	if text := log.String(); !strings.Contains(text, "session closed") || strings.Contains(text, "leader moved") {
		t.Errorf("the log of a single node's client has:\n%s", text)
	}
}

// Work closes its own candidate and keeps running. One warning is logged if Close has to wait for more than 5 s.
func TestClient_11_WorkThatWaitsForItselfIsLogged(t *testing.T) {
	for workTime, warnings := range map[time.Duration]int{4 * sec: 0, 6 * sec: 1, time.Minute: 1} {
		var log strings.Builder
		logged := func(cfg *client.Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
		inVirtualTime(t, logged, func(r *rig) {
			self := make(chan *client.Candidate, 1)
			self <- r.startCandidate(r.ctx, func(context.Context, *client.Ticket) error {
				go (<-self).Close()
				time.Sleep(workTime)
				return nil
			})
			time.Sleep(2 * time.Minute)
		})
		if strings.Count(log.String(), "still waits for its work") != warnings {
			t.Errorf("after %v, want %d warnings:\n%s", workTime, warnings, &log)
		}
	}
}

func TestClient_11_CandidateNeedsWork(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		if _, err := r.client.Candidate(r.ctx, "k", nil); !errors.Is(err, client.ErrNotExecuted) {
			t.Errorf("the error is %v", err)
		}
	})
}

// A candidate refuses Limit(2), and accepts Limit(1). The conformance kit tests the other options.
func TestClient_11_CandidateAcceptsOnlyALimitOf1(t *testing.T) {
	inVirtualTime(t, nil, func(r *rig) {
		work := func(context.Context, *client.Ticket) error { return nil }
		if _, err := r.client.Candidate(r.ctx, "k", work, client.Limit(2)); !errors.Is(err, client.ErrNotExecuted) {
			t.Errorf("the error is %v", err)
		}
		r.startCandidate(r.ctx, work, client.Limit(1)).Close()
	})
}

// startCandidate starts a candidate for the key "k", and fails the test on an error.
func (r *rig) startCandidate(ctx context.Context, work func(context.Context, *client.Ticket) error, opts ...client.Option) *client.Candidate {
	r.Helper()
	candidate, err := r.client.Candidate(ctx, "k", work, opts...)
	if err != nil {
		r.Fatal(err)
	}
	return candidate
}

// The work keeps the key, outlasts its lease, releases, and goes on. That is a loss only if the keep got no answer.
func TestClient_11_KeptKeyIsNoLoss(t *testing.T) {
	for _, answered := range []bool{true, false} {
		var log strings.Builder
		logged := func(cfg *client.Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
		inVirtualTime(t, logged, func(r *rig) {
			var mute atomic.Bool
			r.srv.Otherwise(scripted.Choose(func(scripted.Frame) scripted.Order {
				if mute.Load() {
					return scripted.Func(func(*scripted.Conn, scripted.Frame) {})
				}
				return scripted.Honest()
			}))
			ctx, stop := context.WithCancel(r.ctx)
			r.startCandidate(ctx, func(held context.Context, ticket *client.Ticket) error {
				defer stop()
				time.Sleep(10 * time.Millisecond)
				short, cancel := context.WithTimeout(r.ctx, 100*time.Millisecond)
				defer cancel()
				mute.Store(!answered)
				if err := ticket.Keep(short, time.Minute); (err == nil) != answered {
					t.Errorf("the keep: %v", err)
				}
				mute.Store(false)
				<-held.Done()
				_ = ticket.Release(r.ctx)
				time.Sleep(5 * sec)
				return nil
			}, client.Lease(2*sec)).Wait()
		})
		for _, line := range []string{"the lock is lost", "two leaders"} {
			if strings.Contains(log.String(), line) == answered {
				t.Errorf("answered: %v; looking for %q in:\n%s", answered, line, &log)
			}
		}
	}
}
