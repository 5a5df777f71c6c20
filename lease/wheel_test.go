package lease

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"pgregory.net/rapid"

	_ "ticketing.example/internal/test/seed" // makes rapid draw the same programs in every run
)

// The wheel behaves like a plain list of timers. run_test.go has the rules.
func TestWheelAgainstList(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		runProgram(t, rapid.SliceOfN(rapid.Byte(), 0, 2000).Draw(t, "program"))
	})
}

// rapid prefers short programs and small bytes. These programs are long, and their bytes uniform.
func TestWheelLongPrograms(t *testing.T) {
	for seed := range byte(20) {
		t.Logf("seed %d", seed)
		runProgram(t, randomProgram(seed, 10_000))
	}
}

func FuzzWheel(f *testing.F) {
	for seed := range byte(8) {
		length := 25 << seed
		f.Add([]byte(randomProgram(seed, length)))
	}
	f.Fuzz(func(t *testing.T, p []byte) { runProgram(t, p) })
}

func randomProgram(seed byte, length int) program {
	p := make(program, length)
	rand.NewChaCha8([32]byte{0: seed}).Read(p)
	return p
}

// For a caller that sleeps until Next, a timer fires at its deadline or less than a tick later. The caller wakes
// once for the timer, and once for each cascade. Start times and delays lie on both sides of each level's limit.
func TestLatenessAndWakeUps(t *testing.T) {
	starts := []Instant{
		1, Instant(Tick),
		level0Span - 1, level0Span,
		level1Span - 1, level1Span,
		level2Span - 1, level2Span, level2Span + 12345,
	}
	delays := []time.Duration{
		1, Tick - 1, Tick, Tick + 1,
		level0Span - Tick, level0Span, level0Span + Tick, level0Span + 2*Tick,
		time.Second, 250 * time.Second, 255 * time.Second, // the usual leases and waits
		level1Span, level1Span + Tick, time.Hour,
		level2Span - level1Span, level2Span, level2Span + level1Span, 100 * time.Hour,
	}
	for _, start := range starts {
		for _, delay := range delays {
			t.Run(fmt.Sprintf("start=%d,delay=%v", start, delay), func(t *testing.T) {
				const value = 7
				w := NewWheel(start)
				deadline := start.Add(delay)
				w.Add(deadline, value)

				fired, wakeUps := sleepUntilExpiry(t, w, start, value)
				if late := fired.Sub(deadline); late < 0 || late >= Tick {
					t.Errorf("the timer fired %v after its deadline, want 0 to less than %v", late, Tick)
				}
				if most := 1 + maxCascades(Instant(delay)); wakeUps > most {
					t.Errorf("the caller woke %d times, want at most %d", wakeUps, most)
				}
				checkEmpty(t, w)
			})
		}
	}
}

// sleepUntilExpiry advances the time from Next to Next until a timer expires, which must have the value want.
func sleepUntilExpiry(t *testing.T, w *Wheel, now Instant, want uint32) (fired Instant, wakeUps int) {
	t.Helper()
	for {
		next := w.Next()
		if next <= now {
			t.Fatalf("Next is %d, want a time after now, %d", next, now)
		}
		now = next
		wakeUps++
		value, ok := w.Expire(now)
		if !ok {
			continue
		}
		if value != want {
			t.Fatalf("the expired timer's value is %d, want %d", value, want)
		}
		return now, wakeUps
	}
}

func checkEmpty(t *testing.T, w *Wheel) {
	t.Helper()
	if got := w.Len(); got != 0 {
		t.Errorf("Len is %d, want 0", got)
	}
	if got := w.Next(); got != Never {
		t.Errorf("Next is %d, want Never", got)
	}
}

// The clock may jump by any amount between two calls, as when a machine is suspended. The timers then expire in
// order, and the wheel is as precise as before.
func TestClockJump(t *testing.T) {
	const timers = 1000
	const start = Instant(1)
	w := NewWheel(start)
	for i := range uint32(timers) {
		w.Add(Instant(i)*Instant(time.Second), i)
	}

	now := start.Add(900 * time.Hour)
	for want := range uint32(timers) {
		if value, ok := w.Expire(now); !ok || value != want {
			t.Fatalf("Expire = %d, %v; want %d, true", value, ok, want)
		}
	}
	if value, ok := w.Expire(now); ok {
		t.Fatalf("Expire returned %d after the last timer, want none", value)
	}
	checkEmpty(t, w)

	deadline := now.Add(200 * time.Millisecond) // within level 0, so Next is not a cascade
	w.Add(deadline, 1)
	if late := w.Next().Sub(deadline); late < 0 || late >= Tick {
		t.Errorf("Next is %v after a new timer's deadline, want 0 to less than %v", late, Tick)
	}
}

// A deadline that has been reached is not rounded up to a tick, but one that is 1 ns later is.
func TestPastDeadlineFiresAtOnce(t *testing.T) {
	const reached, future = 1, 2 // the timers' values
	const now, endOfTick = Instant(10*Tick) + 5, Instant(11 * Tick)
	w := NewWheel(now)
	w.Add(now, reached)
	w.Add(now+1, future)
	if value, ok := w.Expire(now); !ok || value != reached {
		t.Fatalf("Expire at the deadline = %d, %v; want %d, true", value, ok, reached)
	}
	if value, ok := w.Expire(now); ok {
		t.Fatalf("Expire returned %d at 1 ns before the next deadline, want none", value)
	}
	if next := w.Next(); next != endOfTick {
		t.Fatalf("Next is %d, want the end of the tick, %d", next, endOfTick)
	}
}

// A second Cancel of a timer panics, before it can damage the list of the timer's former slot.
func TestSecondCancelPanics(t *testing.T) {
	const deadline = 1 << 30 // the same for all, so that they are in one list
	w := NewWheel(1)
	oldest := w.Add(deadline, 1)
	middle := w.Add(deadline, 2)
	newest := w.Add(deadline, 3)
	w.Cancel(middle)
	w.Cancel(newest) // middle's stale link now leads to a freed timer

	func() {
		defer func() { _ = recover() }()
		w.Cancel(middle)
		t.Error("the second Cancel returned, want a panic")
	}()

	if got := w.Len(); got != 1 {
		t.Errorf("Len is %d after the second Cancel, want 1", got)
	}
	w.Cancel(oldest)
	checkEmpty(t, w)
}

// After each burst of timers has expired, the wheel is as small as a new one.
func TestBurstReleasesItsMemory(t *testing.T) {
	const bursts, timers = 3, 100_000
	const delay, maxSpread = 5 * time.Second, 20 * time.Millisecond
	now := Instant(1)
	w := NewWheel(now)
	emptyCap := w.Cap()
	for range bursts {
		for i := range uint32(timers) {
			spread := (time.Duration(i) * time.Microsecond) % maxSpread
			w.Add(now.Add(delay+spread), i)
		}
		if got := w.Len(); got != timers {
			t.Fatalf("Len is %d during the burst, want %d", got, timers)
		}
		if got := w.Cap(); got < timers {
			t.Fatalf("Cap is %d during the burst, want at least %d", got, timers)
		}

		now = now.Add(delay + time.Second) // after every deadline
		expired := 0
		for {
			if _, ok := w.Expire(now); !ok {
				break
			}
			expired++
		}
		if expired != timers {
			t.Fatalf("%d timers expired, want %d", expired, timers)
		}
		if got := w.Cap(); got != emptyCap {
			t.Fatalf("Cap is %d after the burst, want that of a new wheel, %d", got, emptyCap)
		}
	}
}

func TestInstantArithmetic(t *testing.T) {
	const start = Instant(5)
	later := start.Add(Seconds(uint8(255)))
	if got, want := later.Sub(start), 255*time.Second; got != want {
		t.Errorf("adding Seconds(255) moves an instant by %v, want %v", got, want)
	}
	if got := Seconds(uint8(0)); got != 0 {
		t.Errorf("Seconds(0) = %v, want 0", got)
	}
}

func TestNeverIsAfterAnyRealInstant(t *testing.T) {
	const distant = Instant(1 << 62) // 146 years
	if Never <= distant {
		t.Errorf("Never is %d, want it after %d", Never, distant)
	}
}
