package client

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client/scripted"
)

// If the process has stalled past the moment a reply was due, the reply may lie unread in the socket. The
// client waits for it once more before it gives up the attempt.
func TestClient_2_7_AfterAStallTheSocketIsReadFirst(t *testing.T) {
	for _, tc := range []struct {
		late time.Duration // how late the timer loop runs
		kept bool
	}{{0, false}, {stallThreshold - 1, false}, {stallThreshold, true}, {time.Hour, true}} {
		synctest.Test(t, func(t *testing.T) {
			srv := scripted.New()
			defer srv.Close()
			srv.Script(scripted.Silent())
			c, err := New(Config{Addrs: []string{"a:1"}, Sessions: 1, DialContext: srv.DialContext})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			ended := make(chan error, 1)
			go func() {
				_, err := c.Acquire(t.Context(), "k", 0, Wait(time.Second))
				ended <- err
			}()
			synctest.Wait()
			c.mu.Lock()
			s := c.live[0]
			c.mu.Unlock()
			overdue := instant(0).add(time.Second + replyGrace)
			next := s.tick(overdue.add(tc.late))
			synctest.Wait()
			select {
			case err := <-ended:
				if tc.kept || !errors.Is(err, ErrIndeterminate) {
					t.Fatalf("%v late: %v", tc.late, err)
				}
				return
			default:
			}
			if again := overdue.add(tc.late + replyGrace); !tc.kept || next != again {
				t.Fatalf("%v late: looked at again at %v, want %v", tc.late, next, again)
			}
			s.tick(next.add(time.Hour)) // not a second time
			if err := <-ended; !errors.Is(err, ErrIndeterminate) {
				t.Fatalf("error is %v, want ErrIndeterminate", err)
			}
		})
	}
}

// A process that was stopped has not checked for input. However often that happens, the server does not count
// as hung.
func TestClient_2_12_APauseOfTheClientDoesNotCount(t *testing.T) {
	for _, tc := range []struct {
		late time.Duration // how late each check runs
		kept bool
	}{{0, false}, {stallThreshold - 1, false}, {stallThreshold, true}, {time.Hour, true}} {
		s := newSession(&Client{}, "a:1", nil, nil)
		k := &call{request: request{kind: kindAcquire, key: "k", leaseSeconds: 250}}
		k.state.Store(callInFlight)
		s.acquires[1], s.active = k, 1
		s.silence.start(0)
		hangs := false
		for range silentChecksUntilHung {
			now := s.silence.checkAt.add(tc.late)
			if hangs {
				t.Fatalf("%v late: it hangs too early", tc.late)
			}
			hangs = s.checkHung(now)
		}
		if hangs == tc.kept {
			t.Errorf("%v late: it hangs: %v", tc.late, hangs)
		}
	}
}

// A Keep that waited beyond the expiry would report its outcome after the lock is gone.
func TestClient_3_6_NoGracePeriodReachesTheExpiry(t *testing.T) {
	ticket := &Ticket{}
	ticket.expiresAt.Store(int64(30 * time.Second))
	for left, want := range map[time.Duration]bool{replyGrace + 1: true, replyGrace: false, -time.Second: false} {
		k := &call{request: request{kind: kindExtend, extends: ticket}}
		if got := k.postponeAfterStall(ticket.expiry().add(-left)); got != want {
			t.Errorf("%v before the expiry: postponed is %v, want %v", left, got, want)
		}
	}
}
