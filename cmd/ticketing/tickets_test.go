package main

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
	"ticketing.example/internal/config/setting"
)

// takeKeys acquires keys as lock --also does, in one attempt.
func takeKeys(t *testing.T, cl *client.Client, keys string, wait, lease, budget time.Duration) (tickets, error) {
	flags := attemptFlags{MinWorkBudget: setting.Seconds(budget)}
	flags.setDefaults(wait, lease)
	return flags.acquireInTurn(t.Context(), cl, strings.Split(keys, ","), time.Now().Add(wait), []client.Option{client.Lease(lease)})
}

func wantFree(t *testing.T, srv *scripted.Server, keys ...string) {
	t.Helper()
	synctest.Wait()
	for _, key := range keys {
		if token := srv.Held(key); token != 0 {
			t.Errorf("%q is held by token %d, want it free", key, token)
		}
	}
}

// Commands that need the same keys in any order all get them, and have them alone.
func TestKeysInAnyOrderCauseNoDeadlock(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, _ *scripted.Server, cl *client.Client) {
		var owners [4]atomic.Int32
		var wg sync.WaitGroup
		for i := range 40 {
			wg.Go(func() {
				random := rand.New(rand.NewPCG(uint64(i), 6))
				order := random.Perm(len(owners))[:1+random.IntN(len(owners))]
				var keys []string
				for _, k := range order {
					keys = append(keys, fmt.Sprint(k))
				}
				all, err := takeKeys(t, cl, strings.Join(keys, ","), 200*time.Second, 250*time.Second, time.Second)
				if err != nil || len(all) != len(keys) {
					t.Errorf("%v: %d tickets and the error %v, want one ticket for each key", keys, len(all), err)
					return
				}
				for _, k := range order {
					if n := owners[k].Add(1); n != 1 {
						t.Errorf("%d commands have the key %d, want 1", n, k)
					}
				}
				time.Sleep(time.Second)
				for _, k := range order {
					owners[k].Add(-1)
				}
				if err := errors.Join(all.release(t.Context())...); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	})
}

func TestKeysShareOneWaitAndAreReleasedAfterATimeout(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
		srv.Hold("b", 6*time.Second)
		srv.Hold("c", 100*time.Second)
		begun := time.Now()
		_, err := takeKeys(t, cl, "c,a,b", 10*time.Second, 30*time.Second, 0)
		if took := time.Since(begun); !errors.Is(err, client.ErrHeld) || took != 10*time.Second {
			t.Errorf("the error is %v after %v, want ErrHeld after 10s", err, took)
		}
		wantFree(t, srv, "a", "b")
	})
}

// What is left of the wait is not rounded up for a later key.
func TestKeysAreNotTakenAfterTheWait(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
		srv.Hold("a", 900*time.Millisecond)
		srv.Hold("b", 10500*time.Millisecond)
		if all, err := takeKeys(t, cl, "a,b", 10*time.Second, 30*time.Second, 0); err == nil {
			t.Errorf("%d keys are held, want a failure: b was free only 0.5s after the wait", len(all))
		}
		wantFree(t, srv, "a")
	})
}

// With --wait 0, all keys together have the 5 s of a try-lock.
func TestKeysOfATryLockShareOneTimeout(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
		srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpAcquire {
				return scripted.After(2*time.Second, scripted.Honest())
			}
			return scripted.Honest()
		}))
		begun := time.Now()
		_, err := takeKeys(t, cl, "a,b,c,d,e", 0, 30*time.Second, 0)
		if took := time.Since(begun); err == nil || took > 6*time.Second {
			t.Errorf("the error is %v after %v, want a failure within 5s and the grace for a reply", err, took)
		}
		time.Sleep(5 * time.Second)
		wantFree(t, srv, "a", "b", "c", "d", "e")
	})
}

func TestEveryKeyHasItsBudgetLeftInTheEnd(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
		srv.MaxHold(0) // so that the first lease runs down
		srv.Hold("b", 9*time.Second)
		_, err := takeKeys(t, cl, "a,b", 30*time.Second, 10*time.Second, 5*time.Second)
		if short, ok := errors.AsType[*client.InsufficientLeaseError](err); !ok || short.Left != time.Second || !isRetryable(err) {
			t.Errorf("the error is %v, want a retryable InsufficientLeaseError with 1s left", err)
		}
		wantFree(t, srv, "a", "b")
	})
}

func TestAllKeysAreCheckedBeforeTheFirstIsTaken(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
		for keys, reason := range map[string]string{"a,b,a": "is given twice", "a,z,z": "is given twice", "a,b c": "contains a space"} {
			_, err := takeKeys(t, cl, keys, 30*time.Second, 30*time.Second, 0)
			if bad, ok := errors.AsType[*client.InvalidKeyError](err); !ok || bad.Reason != reason || callExitCode(err, false) != exitSetting {
				t.Errorf("%q: the error is %v, want a bad setting: a key that %s", keys, err, reason)
			}
		}
		synctest.Wait()
		if n := len(srv.Conns()); n != 0 {
			t.Errorf("%d connections were opened, want none", n)
		}
	})
}

// After a failure, the keys that were granted are not renewed. So they expire even if their release is lost.
func TestKeysOfAFailedWaitExpire(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
		srv.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpRelease && f.ID != 0 {
				return scripted.Silent()
			}
			return scripted.Honest()
		}))
		srv.Hold("b", 100*time.Second)
		if _, err := takeKeys(t, cl, "a,b", time.Second, 30*time.Second, 0); !errors.Is(err, client.ErrHeld) {
			t.Errorf("the error is %v, want ErrHeld", err)
		}
		time.Sleep(30 * time.Second)
		wantFree(t, srv, "a")
	})
}

// Without a server, the releases have 5 s together, and the error names each key.
func TestReleasesShareOneTimeout(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
		all, err := takeKeys(t, cl, "a,b,c", 0, 30*time.Second, 0)
		if err != nil {
			t.Fatal(err)
		}
		srv.HangDials(math.MaxInt8)
		srv.Conns()[0].Cut()
		begun := time.Now()
		err = errors.Join(all.release(t.Context())...)
		if took := time.Since(begun); took != 5*time.Second {
			t.Errorf("the releases took %v, want 5s", took)
		}
		for _, key := range []string{"a", "b", "c"} {
			if want := fmt.Sprintf("release %q: indeterminate", key); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("the error is %v, want it to contain %q", err, want)
			}
		}
	})
}
