package conform

import (
	"slices"
	"strings"
	"sync"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// sendingCases break the connection during an acquire, which the client must then never resend.
var sendingCases = []Case{
	{
		Name: "an acquire that may have been sent is never sent again",
		Rule: "client-rules.md §2.5",
		Why:  "The first one may have been granted. The second one waits behind it, or a second program gets in when the first lease ends.",
		Core: true,
		run: func(r *run) {
			for range 12 { // a client may resend only sometimes
				s := r.serve()
				s.Otherwise(once(codec.OpAcquire, scripted.CutAfter()))
				r.acquire("first").want(indeterminate)
				r.acquire("second").want(granted)
				r.wantSentOnce("first", s)
			}
		},
	},
	{
		Name: "a connection that breaks at any byte of a request leaves it indeterminate",
		Rule: "client-rules.md §2.5",
		Why:  "The client cannot know how much of the request the server has read.",
		Core: true,
		run: func(r *run) {
			for n := 1; n < len(codec.AppendAcquire(nil, 1, 30, 30, "cut")); n++ {
				s := r.serve()
				s.Script(scripted.CutInside(n))
				r.acquire("cut").want(indeterminate)
				r.closeClient()
				if s.count(codec.OpAcquire, "cut") != 0 {
					r.fail("a request that was cut after %d bytes was sent again over another connection", n)
				}
			}
		},
	},
	{
		Name: "a connection that breaks at any byte of a grant leaves it indeterminate",
		Rule: "client-rules.md §2.7",
		Why:  "A grant that is not whole has no token that can be trusted.",
		Core: true,
		run: func(r *run) {
			for n := range len(codec.AppendGranted(nil, 7, 1, "cut")) {
				s := r.serve()
				s.Script(scripted.CutReply(n, scripted.Grant(7)))
				r.acquire("cut").want(indeterminate)
				r.wantSentOnce("cut", s)
			}
		},
	},
}

// replyCases test how a client parses replies and matches them to calls.
var replyCases = []Case{
	{
		Name: "replies come in any order, and each reaches its own call",
		Rule: "protocol.md §1.3",
		Why:  "A client that matches replies by their order, or by key, gives one call the lock of another.",
		Core: true,
		run: func(r *run) {
			const calls = 8
			var mu sync.Mutex
			var replies []func()
			s := r.server()
			s.Otherwise(scripted.Func(func(c *scripted.Conn, f scripted.Frame) {
				mu.Lock()
				defer mu.Unlock()
				// All calls use one key, so the lease identifies each.
				replies = append(replies, func() { c.Send(codec.AppendGranted(nil, 1000+uint64(f.Lease), f.ID, f.Key)) })
				if len(replies) == calls {
					for _, answer := range slices.Backward(replies) {
						answer()
					}
				}
			}))
			r.open(s.addr)
			var all []*call
			for i := range calls {
				all = append(all, r.acquireFor("same", acquireParams{wait: 30, lease: seconds(100 + i)}))
			}
			for i, c := range all {
				if got, want := c.want(granted).Token, decimal(1100+uint64(i)); got != want {
					r.fail("the call with a lease of %d s got token %s, want %s", 100+i, got, want)
				}
			}
		},
	},
	{
		Name: "replies arrive in pieces of any size",
		Rule: "protocol.md §1",
		Why:  "TCP has no messages. What works on one machine breaks over a busy network.",
		Core: true,
		run: func(r *run) {
			r.serve(bytewise)
			for _, key := range []string{"a", "b", "c"} {
				c := r.lock(key, defaultParams)
				r.release(c).want(released)
			}
		},
	},
	{
		Name: "a frame that is only a newline is ignored",
		Rule: "protocol.md §1",
		Why:  "Servers may send it to keep a connection alive.",
		Core: true,
		run: func(r *run) {
			s := r.serve()
			s.Otherwise(on(codec.OpAcquire, scripted.Unasked([]byte("\n\n"), scripted.Then(scripted.Honest(), scripted.Raw([]byte("\n"))))))
			c := r.lock("k", defaultParams)
			r.release(c).want(released)
		},
	},
	{
		Name: "timeout and busy are final answers",
		Rule: "client-rules.md §2.9",
		Why:  "The server has decided. The caller may ask again at once, which it may not after an indeterminate result.",
		Core: true,
		run: func(r *run) {
			s := r.server()
			s.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Key == "busy" {
					return scripted.Busy()
				}
				return scripted.Timeout()
			}))
			r.open(s.addr)
			r.acquire("timeout").wantNotGranted("timeout")
			r.acquire("busy").wantNotGranted("busy")
		},
	},
	{
		Name: "a grant that matches no call is ignored",
		Rule: "client-rules.md §4",
		Why:  "To release it could release the lock of another program.",
		Core: true,
		run: func(r *run) {
			s := r.server()
			foreign := codec.AppendGranted(nil, 99, 1<<60, "k")
			s.Otherwise(on(codec.OpAcquire, scripted.Unasked(foreign, scripted.Grant(7))))
			r.open(s.addr)
			if token := r.acquire("k").want(granted).Token; token != "7" {
				r.fail("the token is %s, which is not the one of this call", token)
			}
			r.closeClient()
			for _, f := range s.Frames() {
				if f.Op == codec.OpRelease && f.ID == 99 {
					r.fail("the client has released token 99, which it does not hold")
				}
			}
		},
	},
	{
		Name: "a grant for another key is rejected",
		Rule: "client-rules.md §4",
		Why:  "Client and server have lost each other in the stream. Nothing that follows can be trusted.",
		Core: true,
		run: func(r *run) {
			s := r.server()
			s.Otherwise(once(codec.OpAcquire, scripted.Choose(func(f scripted.Frame) scripted.Order {
				return scripted.Raw(codec.AppendGranted(nil, 7, f.ID, "other"))
			})))
			r.open(s.addr)
			r.acquire("k").want(indeterminate)
			r.wantSentOnce("k", s)
		},
	},
	{
		Name: "a malformed reply closes the connection",
		Rule: "protocol.md §1",
		Why:  "A client that skips what it does not understand takes the next bytes for something else.",
		Core: true,
		run: func(r *run) {
			for _, bad := range []string{
				"Z\x00\x00\x00\x00\x00\x00\x00\x07k\n", // no such op
				"L" + strings.Repeat("x", 4000),        // no frame is that long
			} {
				s := r.serve()
				s.Otherwise(once(codec.OpAcquire, scripted.Unasked([]byte(bad), scripted.Grant(7))))
				r.acquire("k").want(indeterminate)
				r.wantSentOnce("k", s)
			}
			s := r.serve()
			s.Otherwise(on(codec.OpAcquire, scripted.Grant(0)))
			r.acquire("k").want(indeterminate) // no grant has token 0
		},
	},
	{
		Name: "a token keeps all its bits",
		Rule: "protocol.md §2",
		Why:  "A number of 53 bits releases another lock. A byte 0x0A in a token is not the end of the frame.",
		Core: true,
		run: func(r *run) {
			s := r.server()
			for _, token := range []uint64{1, 0x0A, 0x0A0A0A0A0A0A0A0A, 1<<53 + 1, 1<<63 - 1} {
				key := "token-" + decimal(token)
				s.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
					if f.Op == codec.OpAcquire {
						return scripted.Grant(token)
					}
					return scripted.Released()
				}))
				r.open(s.addr)
				c := r.acquire(key)
				if got := c.want(granted).Token; got != decimal(token) {
					r.fail("the driver reports token %s, want %d", got, token)
				}
				r.release(c).want(released)
				if f := r.awaitFirst(s, codec.OpRelease, key); f.ID != token {
					r.fail("the release has token %d, want %d", f.ID, token)
				}
			}
		},
	},
}
