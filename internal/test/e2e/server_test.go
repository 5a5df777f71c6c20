package e2e

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/seed"
	"ticketing.example/internal/test/servertest"
)

// server is a running server and what its clients need.
type server struct {
	*servertest.Server
	t     testing.TB // the test that started it
	loops int
	paced []*peer // see pace
}

// onLoops runs f against a fresh server with one loop and one with four, both at
// once; at the quick level the second one alone.
func onLoops(t *testing.T, f func(t *testing.T, s *server), settings ...string) {
	t.Helper()
	for _, loops := range []int{1, 4} {
		if loops == 1 && !need.All() {
			continue
		}
		t.Run(fmt.Sprintf("loops=%d", loops), func(t *testing.T) {
			t.Parallel()
			f(t, startLoops(t, loops, settings...))
		})
	}
}

// onLoopsParallel is onLoops for tests that mostly sleep: others run beside them.
func onLoopsParallel(t *testing.T, f func(t *testing.T, s *server), settings ...string) {
	t.Helper()
	t.Parallel()
	onLoops(t, f, settings...)
}

// onLoopsDrawn is onLoops for tests that draw what they do.
func onLoopsDrawn(t *testing.T, f func(t *testing.T, s *server, rnd *rand.Rand), settings ...string) {
	t.Helper()
	seed.Each(t, 1, func(t *testing.T, seed uint64) {
		onLoops(t, func(t *testing.T, s *server) { f(t, s, rand.New(rand.NewPCG(seed, 0))) }, settings...)
	})
}

func startLoops(t testing.TB, loops int, env ...string) *server {
	t.Helper()
	if loops > 1 {
		env = append([]string{servertest.MoveLoops}, env...)
	}
	s := start(t, append([]string{fmt.Sprintf("LOOPS=%d", loops)}, env...)...)
	s.loops = loops
	return s
}

// longDrain is longer than any test waits: a server that ends has not waited for
// its time to run out.
const longDrain = "DRAIN_TIMEOUT=5m"

// start runs a server until the test is over.
func start(t testing.TB, settings ...string) *server {
	t.Helper()
	all := append([]string{longDrain}, settings...)
	return startCommand(t, servertest.Command(servertest.Program(t), all...))
}

func startCommand(t testing.TB, cmd *exec.Cmd) *server {
	t.Helper()
	return &server{Server: servertest.StartCommand(t, cmd), t: t, loops: 1}
}

// pace waits until every loop has seen what was sent before: one round trip on
// a connection of each loop. (Connections are spread evenly over the loops, and
// a loop takes its input in order of arrival; were it otherwise, the pieces of
// a split frame would arrive together and the test would only be weaker.)
func (s *server) pace(t testing.TB) {
	t.Helper()
	if s.paced == nil {
		s.paced = s.dials(s.t, s.loops)
	}
	for _, p := range s.paced {
		if err := p.write(release(0, "pace")); err != nil {
			t.Fatalf("pace: %v", err)
		}
	}
	for _, p := range s.paced {
		if _, err := p.want('N', 0, "pace"); err != nil {
			t.Fatalf("pace: %v", err)
		}
	}
}

// feed sends each peer its pieces, one piece a round, and lets every loop read
// between the rounds. A frame has 5 s (§1.6), and behind an error the server reads for
// Linger. So after half of that, feed no longer waits for the loops, and the last pieces may arrive
// together.
func (s *server) feed(t testing.TB, peers []*peer, pieces [][][]byte) error {
	t.Helper()
	begun := time.Now()
	for round := 0; ; round++ {
		more := false
		for i, ps := range pieces {
			if round < len(ps) {
				if err := peers[i].write(ps[round]); err != nil {
					return err
				}
				more = more || round+1 < len(ps)
			}
		}
		if !more {
			return nil
		}
		if time.Since(begun) < servertest.Linger/2 {
			s.pace(t)
		}
	}
}

// withinLinger runs f, which sends something behind an error. If f fails and took longer than
// servertest.Linger, the machine was too slow, and f runs again.
func withinLinger(f func() error) (err error) {
	servertest.Until(func() bool {
		begun := time.Now()
		err = f()
		return err == nil || time.Since(begun) < servertest.Linger
	})
	return err
}

// usesCPU returns how much CPU the server uses while the test sleeps. It looks again if that is
// more than most: the time for which a machine stands still can count as the server's.
func (s *server) usesCPU(sleep, most time.Duration) (used time.Duration) {
	for range 2 {
		before := s.CPU()
		time.Sleep(sleep)
		if used = s.CPU() - before; used <= most {
			break
		}
	}
	return used
}

// await polls until ok.
func await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	if !servertest.Until(ok) {
		t.Fatalf("still not after %v: %s", waitTimeout, what)
	}
}

// together runs f n times at once and reports every error.
func together(t testing.TB, n int, f func(i int) error) {
	t.Helper()
	errs := make(chan error, n)
	for i := range n {
		go func() { errs <- f(i) }()
	}
	failed := 0
	for range n {
		if err := <-errs; err != nil {
			if failed++; failed <= 5 {
				t.Errorf("one of %d concurrent calls: %v, want no error", n, err)
			}
		}
	}
	if failed > 0 {
		t.Fatalf("%d of %d failed", failed, n)
	}
}
