package turnstile

import (
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestTurnstileAdmitsTheNewestThatStillWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slots Turnstile // none is free
		results := make(chan string, 4)
		for i, gone := range []error{nil, nil, nil, io.EOF} {
			go func() {
				results <- fmt.Sprint(i, slots.Enter(time.Now().Add(time.Minute), func() error { return gone }))
			}()
			synctest.Wait()
		}
		for i, want := range []string{"3 EOF", "2 <nil>", "1 <nil>", "0 i/o timeout"} {
			if i == 1 || i == 2 {
				slots.Leave()
			}
			if got := <-results; got != want {
				t.Errorf("%s, want %s", got, want)
			}
		}
		if slots.Leave(); slots.free != 1 {
			t.Errorf("%d slots are free", slots.free)
		}
	})
}
