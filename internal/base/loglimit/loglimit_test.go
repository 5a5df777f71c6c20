package loglimit

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestOneLinePerInterval(t *testing.T) {
	var limit Limit
	for _, event := range []struct {
		at    time.Duration
		times uint64
	}{{0, 1}, {time.Second - 1, 0}, {time.Second, 2}} {
		times, ok := limit.AllowAt(int64(event.at), time.Second)
		if times != event.times || ok != (event.times > 0) {
			t.Errorf("at %v: %d times, allowed: %v; want %d times", event.at, times, ok, event.times)
		}
	}
}

func TestAllowReadsTheClock(t *testing.T) {
	var limit Limit
	limit.Allow(time.Millisecond)
	time.Sleep(time.Millisecond)
	if _, ok := limit.Allow(time.Hour); !ok {
		t.Error("an event after the interval gets no line, want one")
	}
	if _, ok := limit.Allow(time.Hour); ok {
		t.Error("an event within the interval gets a line, want none")
	}
}

func TestEveryConcurrentEventIsCounted(t *testing.T) {
	const workers, each = 4, 10000
	var limit Limit
	var logged atomic.Uint64
	var group sync.WaitGroup
	for range workers {
		group.Go(func() {
			for now := range int64(each) {
				times, _ := limit.AllowAt(now, 100)
				logged.Add(times)
			}
		})
	}
	group.Wait()
	if got := logged.Load() + limit.skipped.Load(); got != workers*each {
		t.Errorf("%d events are counted, want %d", got, workers*each)
	}
}
