package conform

import (
	"net"
	"syscall"
	"time"
)

// firstDialCases test a new client whose first address is dead.
var firstDialCases = []Case{
	{
		Name: "a new client soon leaves a first address that drops its packets",
		Rule: "client-rules.md §4",
		Why:  "While that host is down, every new process would lose seconds, and short waits would fail on a free key.",
		run: func(r *run) {
			r.warmUpFirstDial()
			dead, second := r.deadHost("127.0.0.1:0"), r.server()
			begun := time.Now()
			r.open(dead.Addr().String(), second.addr)
			acquire := r.acquire("k")
			r.until("the second address is dialled", func() bool { return len(second.Conns()) > 0 })
			if took := time.Since(begun); took > firstDialDeadline {
				r.failSlow("the second address was dialled after %v, want at most %v", took, firstDialDeadline)
			}
			acquire.want(granted)
		},
	},
}

// firstDialDeadline lies between the 0.4 s of a first dial and the 1.5 s or more of any other.
const firstDialDeadline = 1300 * time.Millisecond

// warmUpFirstDial skips the case unless the driver has opted in. It takes one lock, so that the time to load the
// client's code does not count later.
func (r *run) warmUpFirstDial() {
	rep := r.openReporting(request{Addresses: []string{r.server().addr}})
	r.skipUnless(rep.FirstDial, "a short first dial")
	r.lock("warm", defaultParams)
	r.closeClient()
}

// deadHost listens on addr with a full accept queue, so the kernel drops every SYN until the first Accept.
func (r *run) deadHost(addr string) net.Listener {
	l, err := net.Listen("tcp", addr)
	r.check(err)
	r.closers = append(r.closers, func() { l.Close() })
	raw, err := l.(*net.TCPListener).SyscallConn()
	r.check(err)
	r.check(raw.Control(func(fd uintptr) { err = syscall.Listen(int(fd), 0) })) // room for one connection
	r.check(err)
	filler, err := net.DialTimeout("tcp", l.Addr().String(), defaultTimeout)
	r.check(err)
	filler.Close() // it stays in the queue
	return l
}
