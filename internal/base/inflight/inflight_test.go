package inflight

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs, takes atomic.Int64
		c := NewCall(0, func() int64 {
			run := runs.Add(1)
			time.Sleep(time.Duration(takes.Load()))
			return run
		})
		gets := func(what string, want int64, after time.Duration) {
			t.Helper()
			began := time.Now()
			if got := c.Get(); got != want || time.Since(began) != after {
				t.Errorf("%s: %d after %v, want %d after %v", what, got, time.Since(began), want, after)
			}
		}
		gets("a fast run", 1, 0)
		takes.Store(int64(Patience - 1))
		gets("just in time", 2, Patience-1)

		takes.Store(int64(time.Hour))
		gets("a run hangs", 2, Patience)
		for range 100 {
			gets("it still hangs", 2, 0)
		}
		if _, age := c.Last(); age != Patience || runs.Load() != 3 {
			t.Errorf("run %d has the age %v", runs.Load(), age)
		}

		takes.Store(0)
		<-c.Start()
		if last, age := c.Last(); last != 4 || age != 0 {
			t.Errorf("all who asked during the hang must share one more run: result %d, age %v", last, age)
		}
	})
}

func TestAccesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lists := func(want ...Waiting) {
			t.Helper()
			if got := OlderThan(time.Second); !slices.Equal(got, want) {
				t.Errorf("%v, want %v", got, want)
			}
		}
		a, b := Access{"a", "x"}, Access{"b", "x"}
		endOldest := Begin(b.Path, b.Effect)
		time.Sleep(time.Second - time.Nanosecond)
		lists()
		time.Sleep(time.Nanosecond)
		defer Begin(b.Path, b.Effect)()
		defer Begin(a.Path, a.Effect)()
		lists(Waiting{b, time.Second})
		time.Sleep(time.Second)
		lists(Waiting{a, time.Second}, Waiting{b, 2 * time.Second})
		endOldest()
		lists(Waiting{a, time.Second}, Waiting{b, time.Second})
	})
}
