package node

import (
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// internal/test/whole has every kind of hold and the limits, in virtual time. This is one case with real syncs.
func TestSuccessorOfAKeepSurvivesACrashOfTheHostWithASlowDisk(t *testing.T) {
	need.Slow(t)
	need.Tool(t, "strace")
	t.Parallel()
	servertest.Conclusive(t, func() bool {
		r := newCrashRig(t)
		old := r.acquire("k")
		if err := old.Keep(t.Context(), time.Hour); err != nil {
			t.Fatal(err)
		}
		endSlowness, err := r.SlowDisk(1600 * time.Millisecond)
		need.Require(t, err)
		defer endSlowness()
		begun := time.Now()
		go func() { _ = old.Release(t.Context()) }() // the crash may take its answer
		next, err := r.client().Acquire(t.Context(), "k", 0, client.Wait(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		hasStoppedWaiting := time.Since(begun) > 3800*time.Millisecond
		r.losePage()
		r.crashAndWantPause(true)
		err = r.client().ExtendWith(t.Context(), next.Keys(), next.Token(), time.Minute)
		if err != nil && hasStoppedWaiting {
			return false
		}
		if err != nil {
			t.Errorf("the successor's renewal fails: %v", err)
		}
		return true
	})
}
