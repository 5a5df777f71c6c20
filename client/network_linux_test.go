package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// badNetwork is a proxy before a server. It cuts each connection at a random
// byte, delays the data of some connections, and records what passes.
type badNetwork struct {
	net.Listener
	server string
	cutAt  int           // a connection is cut after that many bytes at most; 0: never
	stall  time.Duration // a piece of data is held back for up to that long, now and then

	mu      sync.Mutex
	rng     *rand.Rand
	sent    map[uint64]int    // how often an acquire of this owner was seen
	granted map[string]uint64 // by key: the last token on its way to the client
	cuts    int
	wg      sync.WaitGroup
}

func newBadNetwork(t *testing.T, server string, seed uint64, cutAt int, stall time.Duration) *badNetwork {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n := &badNetwork{Listener: l, server: server, cutAt: cutAt, stall: stall,
		rng: rand.New(rand.NewPCG(seed, 0)), sent: map[uint64]int{}, granted: map[string]uint64{}}
	n.wg.Go(n.accept)
	t.Cleanup(func() {
		l.Close()
		n.wg.Wait()
	})
	return n
}

func (n *badNetwork) accept() {
	for {
		client, err := n.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", n.server)
		if err != nil {
			client.Close()
			continue
		}
		requests, replies := &stream{see: n.seeRequest}, &stream{see: n.seeReply, greeted: false}
		requests.greeted = true // a client without a secret says nothing before its requests
		n.wg.Go(func() { n.carry(server, client, requests) })
		n.wg.Go(func() { n.carry(client, server, replies) })
	}
}

// random returns a number below limit.
func (n *badNetwork) random(limit int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.rng.IntN(limit)
}

// carry passes data on until the stream ends or is cut, in both directions then.
func (n *badNetwork) carry(to, from net.Conn, s *stream) {
	left := -1
	if n.cutAt > 0 {
		left = n.random(n.cutAt)
	}
	buf := make([]byte, 4096)
	for {
		size, err := from.Read(buf)
		if n.stall > 0 && n.random(50) == 0 {
			time.Sleep(time.Duration(n.random(int(n.stall))))
		}
		data := buf[:size]
		cut := left >= 0 && size > left
		if cut {
			data = data[:left]
		}
		left -= size
		s.pass(data)
		if _, failed := to.Write(data); failed != nil || cut {
			n.mu.Lock()
			n.cuts++
			n.mu.Unlock()
			if n.random(2) == 0 { // with a reset, which destroys what was not read
				_ = to.(*net.TCPConn).SetLinger(0)
				_ = from.(*net.TCPConn).SetLinger(0)
			}
			to.Close()
			from.Close()
			return
		}
		if err != nil {
			if errors.Is(err, io.EOF) {
				_ = to.(*net.TCPConn).CloseWrite()
			} else {
				to.Close()
			}
			return
		}
	}
}

// stream parses one direction of a connection.
type stream struct {
	see     func(data []byte) (used int)
	greeted bool
	data    []byte
}

func (s *stream) pass(data []byte) {
	s.data = append(s.data, data...)
	for len(s.data) > 0 {
		used := 0
		if s.greeted {
			used = s.see(s.data)
		} else {
			for i, b := range s.data {
				if b == '\n' {
					used, s.greeted = i+1, true
					break
				}
			}
		}
		if used == 0 {
			return
		}
		s.data = s.data[used:]
	}
}

func (n *badNetwork) seeRequest(data []byte) int {
	var r codec.Request
	used, _ := codec.ParseRequest(data, &r)
	if used > 0 && r.Op == codec.OpAcquire {
		n.mu.Lock()
		n.sent[r.ID]++
		n.mu.Unlock()
	}
	return used
}

func (n *badNetwork) seeReply(data []byte) int {
	var r codec.Reply
	used, err := codec.ParseReply(data, &r)
	if err == nil && used > 0 && r.Op == codec.OpGranted {
		n.mu.Lock()
		n.granted[string(r.Text)] = r.Token
		n.mu.Unlock()
	}
	return used
}

// exclusion holds tickets against each other: of two that are held at the same
// time, one is not true.
type exclusion struct {
	mu     sync.Mutex
	inside map[string]*client.Ticket
}

// enter reports whether another ticket for the key is held.
func (e *exclusion) enter(t *client.Ticket) (other *client.Ticket) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if before := e.inside[t.Key()]; before != nil && t.Held() && before.Held() {
		other = before
	}
	e.inside[t.Key()] = t
	return other
}

func (e *exclusion) leave(t *client.Ticket) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.inside[t.Key()] == t {
		delete(e.inside, t.Key())
	}
}

// TestBadNetwork makes calls over connections that stop for seconds and are cut
// at random bytes, beside others whose network is good. Whatever the network
// does: no two tickets of a key are held at once, no attempt is sent twice, none
// is called "not granted" or "not executed" that was granted, and in the end every
// key is free.
//
// With SOAK set it makes 150,000 calls.
func TestBadNetwork(t *testing.T) {
	t.Parallel()
	calls, seed := 4000, uint64(13)
	if os.Getenv("SOAK") != "" {
		calls, seed = 150_000, rand.Uint64()
		t.Logf("seed %d", seed)
	}
	server := servertest.Start(t)
	const lease = 2 * sec
	together := exclusion{inside: map[string]*client.Ticket{}}
	var made, granted, unknown atomic.Int64
	var networks []*badNetwork
	var wg sync.WaitGroup
	for i, kind := range []struct {
		cutAt int
		stall time.Duration
	}{{2000, 0}, {10_000, 100 * ms}, {0, 3 * sec}, {0, 0}} {
		network := newBadNetwork(t, server.Client, seed+uint64(i), kind.cutAt, kind.stall)
		networks = append(networks, network)
		c, err := client.New(client.Config{Addrs: []string{network.Addr().String()}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for caller := range 16 {
			rng := rand.New(rand.NewPCG(seed, uint64(100*i+caller)))
			wg.Go(func() {
				for made.Add(1) <= int64(calls) {
					key := fmt.Sprint("shared/", rng.IntN(20))
					own := rng.IntN(2) == 0
					if own {
						key = fmt.Sprint("own/", i, "/", caller, "/", made.Load(), "/", rng.Uint32())
					}
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+rng.IntN(3000))*ms)
					ticket, err := c.Acquire(ctx, key, 0, client.Wait(time.Duration(rng.IntN(4))*sec), client.Lease(lease))
					if err != nil {
						unknown.Add(1)
						network.mu.Lock()
						token := network.granted[key]
						network.mu.Unlock()
						if class := client.ClassOf(err); own && token != 0 && class != client.ClassIndeterminate {
							t.Errorf("%s was granted, and the error is %v", key, err)
						}
						cancel()
						continue
					}
					granted.Add(1)
					if other := together.enter(ticket); other != nil {
						t.Errorf("two holders of %s: tokens %d and %d", key, other.Token(), ticket.Token())
					}
					time.Sleep(time.Duration(rng.IntN(500)) * time.Microsecond)
					together.leave(ticket)
					if err := ticket.Release(ctx); err != nil && !errors.Is(err, client.ErrIndeterminate) && !errors.Is(err, client.ErrNotHeld) {
						t.Errorf("release: %v", err)
					}
					cancel()
				}
			})
		}
	}
	wg.Wait()
	cuts := 0
	for _, network := range networks {
		network.mu.Lock()
		cuts += network.cuts
		for owner, times := range network.sent {
			if times > 1 {
				t.Errorf("the attempt of owner %d was sent %d times", owner, times)
			}
		}
		network.mu.Unlock()
	}
	t.Logf("%d calls were granted and %d not; %d connections were cut", granted.Load(), unknown.Load(), cuts)
	if granted.Load() < int64(calls/10) || cuts == 0 {
		t.Error("that is no test of anything")
	}
	server.AwaitMetric("ticketing_keys", 0)
}

// TestCallersThatLeave has callers leave at every moment around their grant. No
// key stays locked, although its lease would last for minutes.
func TestCallersThatLeave(t *testing.T) {
	t.Parallel()
	server := servertest.Start(t)
	for round := range 10 {
		c, err := client.New(client.Config{Addrs: []string{server.Client}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close() // when all grants are released: Close waits for them for a second at most
		var wg sync.WaitGroup
		for caller := range 20 {
			rng := rand.New(rand.NewPCG(uint64(round), uint64(caller)))
			wg.Go(func() {
				for i := range 20 {
					ctx, cancel := context.WithCancel(t.Context())
					time.AfterFunc(time.Duration(rng.IntN(500))*time.Microsecond, cancel)
					ticket, err := c.Acquire(ctx, fmt.Sprint("k/", (caller+i)%7, "/", round), 0, client.Lease(250*sec))
					if err == nil {
						err = ticket.Release(t.Context())
					}
					if class := client.ClassOf(err); err != nil && class == client.ClassNotGranted {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
	}
	server.AwaitMetric("ticketing_waiters", 0)
	server.AwaitMetric("ticketing_keys", 0)
}
