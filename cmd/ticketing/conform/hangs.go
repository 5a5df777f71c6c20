package conform

import (
	"sync"
	"syscall"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// hangCases test that a client tells a hung server from a slow one, and from a pause of its own process. Each takes
// about 10 s.
var hangCases = []Case{
	{
		Name: "a call does not wait for a server that hangs",
		Rule: "client-rules.md §2.12",
		Why:  "The connection to a stopped process, or over a cut cable, stays open. Another server leads by then.",
		run: func(r *run) {
			hung, leader := r.server(), r.server()
			hung.Otherwise(once(codec.OpAcquire, scripted.Hang()))
			r.open(hung.addr, leader.addr)
			r.acquireFor("sent", acquireParams{wait: 200, lease: 250}).wantWithin(2*defaultTimeout, indeterminate)
			r.acquire("next").want(granted)
			r.awaitFirst(leader, codec.OpAcquire, "next")
			r.wantSentOnce("sent", hung, leader)
		},
	},
	{
		Name: "a server that is busy for some seconds keeps its clients",
		Rule: "client-rules.md §2.12",
		Why:  "Otherwise all of them lose their places in the queues at the same moment, and connect again.",
		run: func(r *run) {
			s := r.serve()
			s.Otherwise(once(codec.OpAcquire, scripted.Choose(func(scripted.Frame) scripted.Order {
				time.Sleep(7 * time.Second)
				return scripted.Honest()
			})))
			r.acquireFor("k", acquireParams{wait: 200, lease: 250}).wantWithin(2*defaultTimeout, granted)
		},
	},
	{
		Name: "a paused client does not mistake the server for hung",
		Rule: "client-rules.md §2.12",
		Why:  "The server has answered, and the client has not read it yet.",
		run: func(r *run) {
			s := r.server()
			var first sync.Once
			s.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
				if f.Op == codec.OpRelease && f.ID == 0 { // the client's liveness probe, whose reply stays unread during the pause
					first.Do(func() {
						r.suspend() // SIGSTOP for the client
						time.AfterFunc(11*time.Second, func() { r.signal(syscall.SIGCONT) })
					})
				}
				return scripted.Honest()
			}))
			s.Hold("k", 14*time.Second)
			r.open(s.addr)
			r.acquireFor("k", acquireParams{wait: 200, lease: 10}).wantWithin(3*defaultTimeout, granted)
			r.wantSentOnce("k", s)
		},
	},
}
