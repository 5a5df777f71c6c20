package e2e

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
)

// A greedy client sends requests as fast as it can. Whatever it does about the
// replies, the server stays near the memory that it had before, and serves others.
var greedy = []struct {
	name    string
	clients int
	after   time.Duration // time spent flooding
	then    func(p *peer) // while it floods, and when it has
}{
	{"reads all, then stays idle", 40, 100 * time.Millisecond, func(p *peer) { go io.Copy(io.Discard, p.conn) }},
	{"half-closes and reads nothing", 8, 150 * time.Millisecond, func(*peer) {}},
	{"reads nothing", 8, time.Minute, func(*peer) {}},
}

// mostGrowth is how much memory greedy clients may cost.
const mostGrowth = 20 << 20

func TestGreedyClients(t *testing.T) {
	need.Slow(t)
	block := make([]byte, 0, 1<<20)
	for i := range 40_000 {
		block = append(block, release(uint64(i+1), "greedy")...)
	}
	for _, c := range greedy {
		t.Run(c.name, func(t *testing.T) {
			onLoops(t, func(t *testing.T, s *server) {
				others := s.dials(t, 4)
				s.latency(t, others, 300*time.Millisecond) // warm-up
				quiet := s.latency(t, others, 500*time.Millisecond)
				before, most := s.resident(t), 0
				stop := make(chan struct{})
				var flooding sync.WaitGroup
				for range c.clients {
					p := s.dial(t)
					flooding.Go(func() {
						c.then(p)
						p.conn.SetWriteDeadline(time.Now().Add(min(c.after, 2*time.Second)))
						for {
							if _, err := p.conn.Write(block); err != nil {
								break
							}
						}
						if strings.HasPrefix(c.name, "half") {
							_ = p.conn.CloseWrite()
						}
						<-stop
					})
				}
				var loud time.Duration
				for end := time.Now().Add(2 * time.Second); time.Now().Before(end); {
					loud = max(loud, s.latency(t, others, 200*time.Millisecond))
					most = max(most, s.resident(t))
				}
				close(stop)
				flooding.Wait()
				t.Logf("resident before %d KiB, at most %d KiB; p99 of others %v before, at most %v of a fifth of a second", before>>10, most>>10, quiet, loud)
				if most > before+mostGrowth {
					t.Errorf("the server has grown by %d KiB", (most-before)>>10)
				}
			})
		})
	}
}

// resident is the server's memory.
func (s *server) resident(t testing.TB) int {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", s.Pid()))
	if err != nil {
		t.Fatal(err)
	}
	var size, resident int
	fmt.Sscan(string(b), &size, &resident)
	return resident * os.Getpagesize()
}

// latency is the p99 of releases of clients that have one request under way.
func (s *server) latency(t testing.TB, clients []*peer, d time.Duration) time.Duration {
	t.Helper()
	var mu sync.Mutex
	var all []time.Duration
	together(t, len(clients), func(i int) error {
		key := fmt.Sprint("modest", i)
		for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Millisecond) {
			begin := time.Now()
			if err := clients[i].write(release(1, key)); err != nil {
				return err
			}
			r, err := clients[i].want('N', 1, key)
			if err != nil {
				return err
			}
			mu.Lock()
			all = append(all, r.at.Sub(begin))
			mu.Unlock()
		}
		return nil
	})
	slices.Sort(all)
	return all[len(all)*99/100]
}
