package conform

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// openLevel1 opens a client with this holder name, and skips the case unless it has level 1 of the protocol
// extensions.
func (r *run) openLevel1(s *server, name string) {
	rep := r.openReporting(request{Addresses: []string{s.addr}, Name: name})
	r.skipUnless(rep.Extensions, "the protocol extensions")
}

func (r *run) serveLevel1() *server {
	s := r.server()
	r.openLevel1(s, "")
	return s
}

// acquireWith acquires the key k, or the set that q names.
func (r *run) acquireWith(q request) *call {
	q.Do, q.Budget = "acquire", new(seconds)
	if q.Keys == nil {
		q.Key = new("k")
	}
	if q.Lease == nil {
		q.Lease = new(seconds(250))
	}
	return r.dispatch(q, "acquire")
}

// longKeys returns keys of the greatest length, in descending order.
func longKeys(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("%0128d", n-i))
	}
	return keys
}

// level1Cases test the optional protocol extensions. The frame K extends a lease. X also states the holder limit,
// and whether the key is kept: left locked after the work. U refuses an acquire after a crash, and V one that a
// cluster member does not support.
var level1Cases = []Case{
	{
		Name: "a semaphore admits its limit, and each further caller is one waiter",
		Rule: "client-rules.md §7.2",
		Why:  "Emulation with several keys fills the server's queues.",
		run: func(r *run) {
			s := r.serveLevel1()
			two := request{Limit: new(2)}
			first := r.acquireWith(two)
			first.want(granted)
			r.acquireWith(two).want(granted)
			third := r.acquireWith(two)
			r.until("the third caller waits", func() bool { return s.Waiting("k") == 1 })
			r.release(first).want(released)
			third.want(granted)
		},
	},
	{
		Name: "readers share a key, and extend as readers",
		Rule: "client-rules.md §7.4",
		Why:  "After a crash, K would bring a reader back as the only holder.",
		run: func(r *run) {
			s := r.serveLevel1()
			r.acquireWith(request{Shared: true}).want(granted)
			r.acquireWith(request{Shared: true, Extend: true, Lease: new(seconds(4))}).want(granted)
			r.acquireFor("k", acquireParams{lease: 30}).wantNotGranted("timeout")
			if f := r.awaitFirst(s, codec.OpExtend, "k"); f.Limit != codec.LimitShared {
				r.fail("the extension has the limit %d, want %d", f.Limit, codec.LimitShared)
			}
		},
	},
	{
		Name: "a key set is one request with sorted keys",
		Rule: "client-rules.md §7.2",
		Why:  "The server closes a connection that sends them in another order.",
		run: func(r *run) {
			s := r.serveLevel1()
			// The last two keys sort differently in UTF-16 and UTF-8.
			for _, keys := range [][]string{longKeys(codec.MaxSetKeys), {"𝛑", "\uffee"}} {
				s.Hold(keys[0], time.Second) // long enough for a probe, which a waiting client sends
				set := r.acquireWith(request{Keys: keys, Lease: new(seconds(5))})
				set.want(granted)
				r.awaitFirst(s, codec.OpAcquire, codec.JoinKeys(keys...))
				r.release(set).want(released)
			}
		},
	},
	{
		Name: "a long wait is one request",
		Rule: "client-rules.md §7.2",
		Why:  "Each new attempt loses its place in the queue.",
		run: func(r *run) {
			s := r.serveLevel1()
			r.acquireWith(request{LongWait: codec.MaxLongWait, Limit: new(codec.MaxLimit)}).want(granted)
			if f := r.awaitFirst(s, codec.OpAcquire, "k"); f.LongWait < codec.MaxLongWait-10 || f.Limit != codec.MaxLimit {
				r.fail("wait %d and limit %d were sent", f.LongWait, f.Limit)
			}
		},
	},
	{
		Name: "limits, long waits and sets out of range are refused",
		Rule: "client-rules.md §7.2",
		Why:  "A limit of 65535 would be a reader.",
		run: func(r *run) {
			s := r.serveLevel1()
			for _, q := range []request{
				{Limit: new(0)}, {Limit: new(codec.MaxLimit + 1)}, {Limit: new(2), Shared: true}, {LongWait: -1}, {LongWait: codec.MaxLongWait + 0.5},
				{Keys: longKeys(codec.MaxSetKeys + 1)}, {Keys: []string{"a", "a"}}, {Keys: []string{"a b", "c"}},
			} {
				r.acquireWith(q).want(notExecuted)
			}
			r.wantNothingSent(s)
		},
	},
	{
		Name: "a server without the extensions gets no weaker lock",
		Rule: "client-rules.md §7.1",
		Why:  "The caller would believe in a guarantee that it does not have.",
		run: func(r *run) {
			s := r.server()
			s.NoExtensions()
			r.openLevel1(s, "")
			for _, q := range []request{{Limit: new(2)}, {Shared: true}, {LongWait: 256}, {Keys: []string{"a", "b"}}} {
				r.acquireWith(q).want(notExecuted)
			}
			r.openLevel1(s, "named")
			r.acquire("k").want(notExecuted)
			r.wantNothingSent(s)
		},
	},
	{
		Name: "a release that a server without the extensions never gets is not executed",
		Rule: "client-rules.md §7.1",
		Why:  "The caller must learn that the key is still locked, and why.",
		run: func(r *run) {
			s := r.server()
			s.NoExtensions()
			r.openLevel1(s, "")
			release := r.dispatch(request{Do: "release", Key: new("k"), Token: "7"}, "release by token")
			if release.want(notExecuted, notGranted).Result == notExecuted { // a client may fall back to protocol 1
				r.wantNothingSent(s)
			}
		},
	},
	{
		Name: "a release that was sent before the server lost its extensions stays indeterminate",
		Rule: "client-rules.md §3.2, §7.1",
		Why:  "Its first copy may have freed the key.",
		run: func(r *run) {
			s := r.serveLevel1()
			s.Script(scripted.Honest(), scripted.Func(func(c *scripted.Conn, _ scripted.Frame) {
				s.NoExtensions()
				c.Cut()
			}))
			r.release(r.lock("k", defaultParams)).want(indeterminate, released) // a client may fall back to protocol 1
		},
	},
	{
		Name: "the holder has a name",
		Rule: "client-rules.md §7.1",
		Why:  "Operators free locks whose holder they cannot identify.",
		run: func(r *run) {
			s := r.serveLevel1()
			r.lock("default", defaultParams)
			name := strings.Repeat("é ", codec.MaxName/3)
			r.openLevel1(s, name)
			r.lock("k", defaultParams)
			if first, second := r.awaitFirst(s, codec.OpAcquire, "default").Name, r.awaitFirst(s, codec.OpAcquire, "k").Name; first == "" || second != name {
				r.fail("the names are %q and %q, want a default and %q", first, second, name)
			}
		},
	},
	{
		Name: "a grant whose reply is lost is cancelled over a later connection",
		Rule: "client-rules.md §7.3",
		Why:  "It would block its key for the whole lease.",
		run: func(r *run) {
			s := r.serveLevel1()
			s.Script(scripted.CutReply(0, scripted.Honest()))
			s.Script(scripted.CutAfter()) // the first cancellation is lost too
			r.acquireWith(request{}).want(indeterminate)
			r.until("the key is free", func() bool { return s.Granted("k") == 1 && s.Held("k") == 0 })
		},
	},
	{
		Name: "a caller that leaves cancels its own attempt and no other",
		Rule: "client-rules.md §7.3",
		Why:  "Its waiter would be granted, and delay the queue.",
		run: func(r *run) {
			s := r.serveLevel1()
			holder := r.lock("k", defaultParams)
			leaves := r.acquire("k")
			r.until("one caller waits", func() bool { return s.Waiting("k") == 1 })
			stays := []*call{r.acquire("k"), r.acquire("k")}
			r.until("three callers wait", func() bool { return s.Waiting("k") == 3 })
			r.cancel(leaves)
			leaves.want(indeterminate)
			r.until("the others wait", func() bool { return s.Waiting("k") == len(stays) })
			r.release(holder).want(released)
		},
	},
	{
		Name: "U is not a timeout",
		Rule: "client-rules.md §7.5",
		Why:  "A timeout means that another client does the work.",
		run: func(r *run) {
			s := r.serveLevel1()
			s.Otherwise(on(codec.OpAcquire, scripted.Unavailable()))
			r.acquire("k").want(notExecuted)
			r.acquireWith(request{Shared: true}).want(notExecuted)
		},
	},
	{
		Name: "keep marks the key as kept, and waits for a slow disk",
		Rule: "client-rules.md §7.4",
		Why:  "The key would be free after one lease, and the job would run again.",
		run: func(r *run) {
			s := r.serveLevel2()
			s.Otherwise(on(codec.OpExtend, scripted.After(4*time.Second, scripted.Honest())))
			job := r.hold(request{Keep: 600}, 30, 30)
			job.want(granted)
			r.release(job).wantWithin(2*defaultTimeout, released)
			if !slices.ContainsFunc(s.Frames(), func(f scripted.Frame) bool { return f.Keep && f.Seconds > 590 }) {
				r.fail("no X with keep and some 600 s has arrived")
			}
		},
	},
	{
		Name: "a holder reconnects before its next request",
		Rule: "client-rules.md §7.6",
		Why:  "A holder that shows as disconnected invites an operator to free its key.",
		run: func(r *run) {
			s := r.serveLevel1()
			r.acquireWith(request{Extend: true}).want(granted)
			before := s.Conns()
			for _, conn := range before {
				conn.Cut()
			}
			r.until("the client is back", func() bool { return len(s.Conns()) > len(before) })
		},
	},
}
