package turnstile

import (
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// funcWaiter is a Waiter that gives up at a deadline.
type funcWaiter struct {
	deadline time.Time
	resume   func(error)
}

func (w funcWaiter) Resume(err error) { w.resume(err) }

func (w funcWaiter) Check() error {
	if time.Now().Before(w.deadline) {
		return nil
	}
	return io.EOF
}

func TestTurnstileAdmitsTheNewestThatStillWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slots Turnstile // none is free
		results := make(chan string, 4)
		for i, patience := range []time.Duration{time.Minute, time.Minute, time.Minute, 0} {
			slots.Enter(funcWaiter{time.Now().Add(patience), func(err error) { results <- fmt.Sprint(i, err) }})
		}
		slots.Leave()
		slots.Leave()
		for _, want := range []string{"3 EOF", "2 <nil>", "1 <nil>", "0 EOF"} {
			if got := <-results; got != want {
				t.Errorf("%s, want %s", got, want)
			}
		}
		time.Sleep(2 * checkInterval) // the sweep ends
		if slots.Leave(); slots.free != 1 {
			t.Errorf("%d slots are free", slots.free)
		}
	})
}

func TestSweepStartsAgainAfterTheQueueWasEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slots Turnstile
		for range 2 {
			began, waited := time.Now(), make(chan time.Duration, 1)
			slots.Enter(funcWaiter{began, func(error) { waited <- time.Since(began) }})
			if got := <-waited; got != checkInterval {
				t.Errorf("dismissed after %v", got)
			}
			time.Sleep(2 * checkInterval)
		}
	})
}

func TestWaiterThatLeavesDuringASweepIsResumedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slots Turnstile
		var results []error
		slots.Enter(funcWaiter{time.Now(), func(error) { slots.Leave() }}) // the sweep reaches this one first
		slots.Enter(funcWaiter{time.Now(), func(err error) { results = append(results, err) }})
		time.Sleep(3 * checkInterval)
		synctest.Wait()
		if !slices.Equal(results, []error{io.EOF}) || slots.free != 1 {
			t.Errorf("resumed with %v, and %d slots are free", results, slots.free)
		}
	})
}

func TestOrderOfTheThreeEntrances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slots Turnstile
		var results []string
		waiter := func(name string, patience time.Duration) Waiter {
			return funcWaiter{time.Now().Add(patience), func(err error) { results = append(results, fmt.Sprint(name, " ", err)) }}
		}
		slots.EnterAhead(waiter("swept", time.Second))
		slots.Enter(waiter("old", time.Hour))
		slots.EnterAhead(waiter("old ahead", time.Hour))
		slots.EnterAhead(waiter("new ahead", time.Hour))
		slots.Enter(waiter("new", time.Hour))
		slots.EnterLast(waiter("last", time.Hour))
		time.Sleep(time.Minute)
		synctest.Wait()
		for range slots.Waiting() {
			slots.Leave()
		}
		time.Sleep(time.Minute)
		want := []string{"swept EOF", "new ahead <nil>", "old ahead <nil>", "new <nil>", "old <nil>", "last <nil>"}
		if !slices.Equal(results, want) {
			t.Errorf("resumed %q, want %q", results, want)
		}
	})
}
