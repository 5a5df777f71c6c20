package conform

import (
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// ignoreHalfClose hides the client's half-close from the server, which then still grants, as if the grant had
// raced with the half-close.
func ignoreHalfClose(conn net.Conn) net.Conn {
	return &halfCloseIgnoringConn{TCPConn: conn.(*net.TCPConn), closed: make(chan struct{})}
}

type halfCloseIgnoringConn struct {
	*net.TCPConn
	once   sync.Once
	closed chan struct{}
}

func (p *halfCloseIgnoringConn) Read(b []byte) (int, error) {
	n, err := p.TCPConn.Read(b)
	if err == io.EOF {
		<-p.closed
	}
	return n, err
}

func (p *halfCloseIgnoringConn) Close() error {
	p.once.Do(func() { close(p.closed) })
	return p.TCPConn.Close()
}

// lateGrantServer returns a server that grants the first acquire, with token 77, when grant is called.
func (r *run) lateGrantServer() (s *server, grant func()) {
	return r.lateGrantServerWith(func(c *scripted.Conn, f scripted.Frame) { c.Send(codec.AppendGranted(nil, 77, f.ID, f.Key)) })
}

// lateGrantServerWith is lateGrantServer with the caller's answer.
func (r *run) lateGrantServerWith(answer func(*scripted.Conn, scripted.Frame)) (s *server, grant func()) {
	triggered := make(chan struct{})
	s = r.server(ignoreHalfClose)
	s.Otherwise(once(codec.OpAcquire, scripted.Func(func(c *scripted.Conn, f scripted.Frame) {
		select {
		case <-triggered:
			answer(c, f)
		case <-time.After(4 * defaultTimeout): // the case has already failed
		}
	})))
	return s, func() { close(triggered) }
}

func (r *run) wantRelease(s *server, token uint64) {
	r.until("token "+decimal(token)+" is released", func() bool {
		for _, f := range s.Frames() {
			if f.Op == codec.OpRelease && f.ID == token {
				return true
			}
		}
		return false
	})
}

// deadlineCases test that a call times out or is cancelled cleanly, and that a late grant is released. Waits and
// leases are in seconds. A call is indeterminate if the server may have granted it.
var deadlineCases = []Case{
	{
		Name: "an acquire times out even without a reply",
		Rule: "client-rules.md §2.7",
		Why:  "A caller that waits for ever is the failure that a bounded wait is there to prevent.",
		Core: true,
		run: func(r *run) {
			s := r.serve()
			s.Otherwise(scripted.Silent())
			c := r.acquireFor("k", acquireParams{wait: 1, lease: 250})
			c.want(indeterminate)
			if took := time.Since(c.startedAt); took < time.Second {
				r.fail("the call ended after %v, before its wait of 1 s", took)
			}
			r.wantSentOnce("k", s)
		},
	},
	{
		Name: "the server's own timeout is waited for",
		Rule: "client-rules.md §2.7",
		Why:  "It arrives a little after the deadline. It says that nothing was granted, which the client cannot know without it.",
		run: func(r *run) {
			s := r.serve()
			s.Hold("k", time.Minute)
			r.acquireFor("k", acquireParams{wait: 1, lease: 30}).wantNotGranted("timeout")
		},
	},
	{
		Name: "a delayed request asks for the remaining wait",
		Rule: "client-rules.md §2.1, §2.3",
		Why:  "Otherwise each new connection begins a new wait, and a call of 3 s lasts a minute.",
		Core: true,
		run: func(r *run) {
			s := r.server(delayReplies(1200 * time.Millisecond)) // delays the greeting too
			r.open(s.addr)
			r.acquireFor("k", acquireParams{wait: 9, lease: 30}).want(granted)
			if f := r.awaitFirst(s, codec.OpAcquire, "k"); f.Wait < 1 || f.Wait > 8 {
				r.fail("1.2 s of a wait of 9 s were over, and the request asked for %d s, want 8", f.Wait)
			}
		},
	},
	{
		Name: "without a server, a call times out: certainly not executed",
		Rule: "client-rules.md §2.6",
		Why:  "The caller may try again at once.",
		Core: true,
		run: func(r *run) {
			r.open(unreachable)
			c := r.acquireFor("k", acquireParams{wait: 1, lease: 30})
			c.want(notExecuted)
			if took := time.Since(c.startedAt); took < time.Second {
				r.fail("the call ended after %v: a server that starts within its wait of 1 s was not tried", took)
			}
		},
	},
	{
		Name: "wait 0 has time to connect",
		Rule: "client-rules.md §2.4",
		Why:  "It asks the server not to wait. It does not ask for a connection in no time.",
		Core: true,
		run: func(r *run) {
			s := r.serve(delayReplies(500 * time.Millisecond))
			r.acquireFor("k", acquireParams{wait: 0, lease: 30}).want(granted)
			if f := r.awaitFirst(s, codec.OpAcquire, "k"); f.Wait != 0 {
				r.fail("the request asked for a wait of %d s, want 0", f.Wait)
			}
		},
	},
	{
		Name: "a grant that arrives after the timeout is released",
		Rule: "client-rules.md §2.7",
		Why:  "Otherwise the key is locked for a whole lease with no program at work.",
		run: func(r *run) {
			s, grant := r.lateGrantServer()
			r.open(s.addr)
			r.acquireFor("k", acquireParams{wait: 1, lease: 250}).want(indeterminate)
			grant()
			r.wantRelease(s, 77)
		},
	},
	{
		Name: "a grant that comes after the call was cancelled is released",
		Rule: "client-rules.md §2.7",
		Why:  "Requests of a web server are cancelled all the time. Each would lock its key for a lease.",
		run: func(r *run) {
			s, grant := r.lateGrantServer()
			r.open(s.addr)
			c := r.acquireFor("k", acquireParams{wait: 200, lease: 250})
			r.awaitFirst(s, codec.OpAcquire, "k")
			r.cancel(c)
			c.want(indeterminate)
			grant()
			r.wantRelease(s, 77)
		},
	},
	{
		Name: "an attempt that was cancelled leaves the server's queue",
		Rule: "client-rules.md §2.7",
		Why:  "It would delay others, and count against the limits of the queue.",
		run: func(r *run) {
			s := r.serve()
			s.Hold("k", time.Minute)
			c := r.acquireFor("k", acquireParams{wait: 200, lease: 250})
			r.until("the attempt waits", func() bool { return s.Waiting("k") == 1 })
			r.cancel(c)
			c.want(indeterminate)
			r.until("the attempt has left the queue", func() bool { return s.Waiting("k") == 0 })
		},
	},
	{
		Name: "a grant that comes after its call was cancelled is released, although the client works on",
		Rule: "client-rules.md §2.7",
		Why:  "A plain client has closed its sending side of that connection. If it writes there, it may lose the grant.",
		run: func(r *run) {
			s, grant := r.lateGrantServer()
			r.open(s.addr)
			c := r.acquireFor("k", acquireParams{wait: 200, lease: 250})
			r.awaitFirst(s, codec.OpAcquire, "k")
			r.cancel(c)
			c.want(indeterminate)
			other := r.acquireFor("other", acquireParams{wait: 200, lease: 250}) // may share the blocked connection
			time.Sleep(time.Second)                                              // lets the client's timers fire
			grant()
			other.want(granted)
			r.wantRelease(s, 77)
		},
	},
	{
		Name: "close cancels calls, and releases a grant in flight",
		Rule: "client-rules.md §4",
		Why:  "Programs exit while they wait. The next one should not wait for an unused lease.",
		run: func(r *run) {
			s := r.serve(delayReplies(300 * time.Millisecond))
			c := r.acquireFor("k", acquireParams{wait: 200, lease: 250})
			r.until("the server grants", func() bool { return s.Held("k") != 0 })
			r.closeClient()
			c.want(indeterminate)
			r.until("the key is released", func() bool { return s.Held("k") == 0 })
		},
	},
	{
		Name: "a server that closes every connection is not flooded",
		Rule: "client-rules.md §4",
		Why:  "It has reached MAX_CONNECTIONS. Thousands of clients that try again at once keep it there.",
		run: func(r *run) {
			var mu sync.Mutex
			n := 0
			addr := r.listen(func(conn net.Conn) {
				conn.Close()
				mu.Lock()
				defer mu.Unlock()
				n++
			})
			r.open(addr)
			r.acquireFor("k", acquireParams{wait: 3, lease: 30}).want(notExecuted)
			mu.Lock()
			defer mu.Unlock()
			if n < 2 || n > 60 {
				r.fail("the client connected %d times in 3 s, want 2 to 60", n)
			}
		},
	},
}

// wantNotHeldPastExpiry polls until the server's lease expires. The client must not report "held" after that.
func (r *run) wantNotHeldPastExpiry(s *server, key string, ticket *call) {
	for end := time.Now().Add(defaultTimeout); ; time.Sleep(5 * time.Millisecond) {
		expired := s.Held(key) == 0
		reportedHeld := r.held(ticket)
		switch {
		case expired && reportedHeld:
			r.fail("the driver reports the key as held after its lease expired on the server")
		case expired:
			return
		case time.Now().After(end):
			r.fail("the lease has not expired on the kit's server")
		}
	}
}

// holdFirst makes the first acquire wait: when it arrives, another client takes the key for d.
func (s *server) holdFirst(key string, d time.Duration) {
	s.Otherwise(once(codec.OpAcquire, scripted.Choose(func(scripted.Frame) scripted.Order {
		s.Hold(key, d)
		return scripted.Honest()
	})))
}

// leaseCases test that a client's lease never outlasts the server's. A budget is the lease that must be left when
// an acquire returns. A probe is a release of token 0, sent while an acquire waits. If the grant follows the
// probe's reply, the lease began after the probe was sent.
var leaseCases = []Case{
	{
		Name: "a lease counts from before its grant, however late the grant arrives",
		Rule: "client-rules.md §2.11",
		Why:  "A client that counts from the arrival believes in a lock that another program has.",
		Core: true,
		run: func(r *run) {
			s := r.serve(delayReplies(time.Second))
			c := r.lock("k", acquireParams{wait: 0, lease: 3})
			r.wantNotHeldPastExpiry(s, "k", c)
		},
	},
	{
		Name: "a lease counts from before its grant, also after a wait",
		Rule: "client-rules.md §2.11",
		Why:  "When the server granted, only the client's last question before that can tell.",
		Core: true,
		run: func(r *run) {
			s := r.serve(delayReplies(700 * time.Millisecond))
			s.holdFirst("k", 2*time.Second)
			c := r.acquireFor("k", acquireParams{wait: 30, lease: 4})
			c.want(granted, indeterminate)
			if c.rep.Result == granted {
				r.wantNotHeldPastExpiry(s, "k", c)
			}
		},
	},
	{
		Name: "a grant that expired during a process pause is rejected",
		Rule: "client-rules.md §2.8, §2.10",
		Why:  "Machines are suspended and containers are paused. The first statement after that must not be in the critical section.",
		Core: true,
		run: func(r *run) {
			s := r.server()
			s.Otherwise(once(codec.OpAcquire, scripted.Choose(func(scripted.Frame) scripted.Order {
				r.suspend()
				return scripted.Honest()
			})))
			r.open(s.addr)
			c := r.acquireFor("k", acquireParams{wait: 0, lease: 1})
			r.until("the server grants", func() bool { return s.Granted("k") == 1 })
			r.until("the lease expires", func() bool { return s.Held("k") == 0 })
			r.signal(syscall.SIGCONT)
			c.want(indeterminate)
		},
	},
	{
		Name: "a process paused past its lease detects the expiry at once",
		Rule: "client-rules.md §2.11",
		Why:  "Timers run late after a pause. The question must look at the clock.",
		Core: true,
		run: func(r *run) {
			s := r.serve()
			c := r.lock("k", acquireParams{wait: 0, lease: 1})
			r.suspend()
			r.until("the lease expires", func() bool { return s.Held("k") == 0 })
			asked := r.dispatch(request{Do: "held", Ticket: c.id}, "held")
			r.signal(syscall.SIGCONT)
			asked.want(notHeld)
		},
	},
	{
		Name: "a grant with less than the budget left is released and not handed out",
		Rule: "client-rules.md §2.10",
		Why:  "The work would be cut off in the middle.",
		Core: true,
		run: func(r *run) {
			s := r.serve(delayReplies(1200 * time.Millisecond))
			r.acquireFor("k", acquireParams{wait: 30, lease: 100, budget: 99}).want(indeterminate)
			r.until("the key is released", func() bool { return s.Granted("k") == 1 && s.Held("k") == 0 })
		},
	},
	{
		Name: "a grant after a long wait has most of its lease left",
		Rule: "client-rules.md §2.11",
		Why:  "Counted from the request, a lease is over when a long wait ends.",
		run: func(r *run) {
			s := r.serve()
			s.holdFirst("k", 4*time.Second)
			r.acquireFor("k", acquireParams{wait: 30, lease: 4, budget: 1.5}).want(granted)
		},
	},
	{
		Name: "a probe that is answered after a grant says nothing about that grant",
		Rule: "client-rules.md §2.11",
		Why:  "The client may find both answers at once, after a pause. The lease began before the probe was sent.",
		Core: true,
		run: func(r *run) {
			s := r.serve(delayGrantUntilProbe)
			c := r.acquireFor("k", acquireParams{wait: 3, lease: 4})
			if c.want(granted, indeterminate).Result == granted {
				r.wantNotHeldPastExpiry(s, "k", c)
			}
		},
	},
}
