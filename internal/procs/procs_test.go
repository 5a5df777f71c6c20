package procs

import (
	"os"
	"runtime"
	"sync"
	"testing"
	"time"
)

func eventually(t *testing.T, want int) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); runtime.GOMAXPROCS(0) != want; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("GOMAXPROCS is %d, want %d", runtime.GOMAXPROCS(0), want)
		}
	}
}

func TestGovernor(t *testing.T) {
	if os.Getenv("GOMAXPROCS") != "" {
		t.Setenv("GOMAXPROCS", "") // restored by Setenv when the test ends
	}
	before := runtime.GOMAXPROCS(0)
	defer runtime.GOMAXPROCS(before)
	many := max(before, 2)

	g := New(1, 0)
	eventually(t, 1)

	g.Enter()
	if runtime.GOMAXPROCS(0) != many {
		t.Fatalf("at work with %d processors, want %d", runtime.GOMAXPROCS(0), many)
	}
	g.Enter()
	g.Leave()
	g.lowerIfIdle() // a timer that was set before the second Enter
	if runtime.GOMAXPROCS(0) != many {
		t.Fatalf("the first worker was left with %d processors, want %d", runtime.GOMAXPROCS(0), many)
	}
	g.Leave()
	eventually(t, 1)

	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 100 {
				g.Enter()
				if n := runtime.GOMAXPROCS(0); n != many {
					t.Errorf("at work with %d processors, want %d", n, many)
				}
				g.Leave()
			}
		})
	}
	wg.Wait()
	g.Close()
	g.lowerIfIdle()
	if runtime.GOMAXPROCS(0) != many {
		t.Fatalf("after Close %d processors, want %d", runtime.GOMAXPROCS(0), many)
	}
}

// A node of a cluster keeps a spare processor.
func TestGovernorWithAWriter(t *testing.T) {
	if os.Getenv("GOMAXPROCS") != "" {
		t.Setenv("GOMAXPROCS", "")
	}
	before := runtime.GOMAXPROCS(8)
	defer runtime.GOMAXPROCS(before)
	g := New(1, 1)
	eventually(t, 3)
	g.Enter()
	eventually(t, 8)
	g.Close()
}

func TestSpareProcessorStaysForItsTime(t *testing.T) {
	t.Setenv("GOMAXPROCS", "")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(8))
	g := New(1, 0)
	defer g.Close()
	g.Enter()
	g.LeaveSpare(time.Hour)
	g.Enter()
	g.Leave()
	eventually(t, 2)
	g.AddThreads(1)
	eventually(t, 3)
	g.Enter()
	g.LeaveSpare(2 * lowerDelay)
	eventually(t, 2)
}

func TestOperatorSetsTheMost(t *testing.T) {
	t.Setenv("GOMAXPROCS", "3")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(3))
	g := New(1, 0)
	defer g.Close()
	eventually(t, 1)
	g.AddThreads(7)
	eventually(t, 3)
	g.AddThreads(-7)
	eventually(t, 1)
}

func TestSpareProcessorIsWithinTheOperatorsMost(t *testing.T) {
	t.Setenv("GOMAXPROCS", "2")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	g := New(2, 0)
	defer g.Close()
	g.Enter()
	g.LeaveSpare(time.Hour)
	g.lowerIfIdle()
	eventually(t, 2)
}

func TestWorkersLeaveLoopsAndWriterTheirProcessors(t *testing.T) {
	t.Setenv("GOMAXPROCS", "")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	g := New(1, 1)
	if !g.ReserveWorkers(4) {
		t.Error("no workers were reserved")
	}
	eventually(t, 3)
	g.Enter()
	eventually(t, 7) // one is for the garbage collector
	g.AddThreads(1)
	eventually(t, 8)
}
