package conform

import (
	"syscall"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// stallCases stop the client's process while its release is in flight.
var stallCases = []Case{
	{
		Name: "the reply to a release counts if it has arrived while the process stalled",
		Rule: "client-rules.md §3.6",
		Why:  "The job would fail with \"no answer\", although the answer is in its socket.",
		run: func(r *run) {
			r.wantReleaseThrough(func(answer func()) {
				answer()
				time.Sleep(5500 * time.Millisecond) // a release has 5 s
				r.signal(syscall.SIGCONT)
			})
		},
	},
	{
		Name: "repeated stalls of the process cause no resend and no reconnect",
		Rule: "client-rules.md §3.6",
		Why:  "A busy service would give up sound connections, and could not confirm its releases.",
		run: func(r *run) {
			r.wantReleaseThrough(func(answer func()) {
				for range 2 { // the first stall makes the release overdue, and the second its ping
					r.suspend()
					time.Sleep(600 * time.Millisecond)
					r.signal(syscall.SIGCONT)
					time.Sleep(80 * time.Millisecond) // the client's timer runs before it can read anything
				}
				answer()
			})
		},
	},
}

// wantReleaseThrough stops the driver when its release arrives, and calls stall, which must resume it. The server is
// silent until stall calls answer. The release must succeed with one request, and without another connection.
func (r *run) wantReleaseThrough(stall func(answer func())) {
	s := r.server()
	mayAnswer := make(chan struct{}, 1)
	defer close(mayAnswer)
	s.Otherwise(once(codec.OpRelease, scripted.Choose(func(scripted.Frame) scripted.Order {
		<-mayAnswer
		return scripted.Honest()
	})))
	r.openLevel2("", s.addr)
	ticket := r.lock("k", acquireParams{wait: 0, lease: 250})
	conns := len(s.Conns())
	release := r.release(ticket)
	r.awaitFirst(s, codec.OpRelease, "k")
	r.suspend()
	stall(func() { mayAnswer <- struct{}{} })
	release.want(released)
	r.lock("next", defaultParams)
	if n := s.count(codec.OpRelease, "k"); n != 1 {
		r.failSlow("the release arrived %d times, want once", n)
	}
	if n := len(s.Conns()) - conns; n != 0 {
		r.failSlow("the client opened %d more connections, want none", n)
	}
}
