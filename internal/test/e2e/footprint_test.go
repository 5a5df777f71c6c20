package e2e

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

func (s *server) footprint(t testing.TB) servertest.Footprint {
	t.Helper()
	f, err := s.Footprint()
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// backTo wants the server to be nearly as small as it was, with every gauge
// at 0, a short while after all clients have left.
func (s *server) backTo(t testing.TB, before servertest.Footprint) {
	t.Helper()
	var now servertest.Footprint
	for end := time.Now().Add(waitTimeout); ; time.Sleep(100 * time.Millisecond) {
		now = s.footprint(t)
		if now.Goroutines <= before.Goroutines+8 && now.Files <= before.Files+4 &&
			now.Heap <= before.Heap+8<<20 && now.Resident <= before.Resident+96<<20 {
			break
		}
		if time.Now().After(end) {
			t.Errorf("before: %v\nafterwards: %v", before, now)
			break
		}
	}
	t.Logf("before: %v; afterwards: %v", before, now)
	s.awaitMetrics(t, samples{
		"ticketing_connections": 0, "ticketing_waiters": 0,
		`ticketing_in_use{resource="connections"}`:           0,
		`ticketing_in_use{resource="waiters"}`:               0,
		`ticketing_in_use{resource="acquires_in_flight"}`:    0,
		`ticketing_in_use{resource="releases_in_flight"}`:    0,
		`ticketing_connections_closed_total{reason="panic"}`: 0,
	})
}

// keepServing runs well-behaved clients that take and return locks until the
// returned function is called, which fails the test if one was not served.
func (s *server) keepServing(t testing.TB, clients int) (stop func()) {
	t.Helper()
	done := make(chan struct{})
	errs := make(chan error, clients)
	var ready sync.WaitGroup
	for i := range clients {
		ready.Add(1)
		p := s.dial(t)
		go func() {
			errs <- func() error {
				defer p.close()
				key := fmt.Sprint("serving", i)
				for round := 0; ; round++ {
					select {
					case <-done:
						return nil
					case <-time.After(2 * time.Millisecond):
					}
					o := newOwner()
					if err := p.write(acquire(o, 5, 30, key)); err != nil {
						return fmt.Errorf("a good client: %w", err)
					}
					r, err := p.want('A', o, key)
					if err != nil {
						return fmt.Errorf("a good client: %w", err)
					}
					if err := p.write(release(r.token, key)); err != nil {
						return fmt.Errorf("a good client: %w", err)
					}
					if _, err = p.want('R', r.token, key); err != nil {
						return fmt.Errorf("a good client: %w", err)
					}
					if round == 0 {
						ready.Done()
					}
				}
			}()
		}()
	}
	ready.Wait()
	return func() {
		t.Helper()
		close(done)
		for range clients {
			if err := <-errs; err != nil {
				t.Error(err)
			}
		}
	}
}
