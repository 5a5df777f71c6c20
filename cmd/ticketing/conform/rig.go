package conform

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// defaultTimeout bounds the wait for something that should happen at once.
const defaultTimeout = 10 * time.Second

// shortestDeadline is below every deadline that a case gives a client, so a quicker failure is never a timeout.
const shortestDeadline = 500 * time.Millisecond

// run is the context of one case: its scripted servers, and the driver. A failed check aborts the case by a panic:
// fail, or failSlow if a slow machine may be the cause.
type run struct {
	*driver
	servers []*server
	closers []func()
}

type server struct {
	*scripted.Server
	addr string
}

// listen accepts connections on a free port until the case ends.
func (r *run) listen(accept func(net.Conn)) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		r.fail("the kit cannot listen: %w", err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			accept(conn)
		}
	})
	r.closers = append(r.closers, func() {
		l.Close()
		wg.Wait()
	})
	return l.Addr().String()
}

// server starts a scripted server that acts like a real one. The wraps apply to each accepted connection.
func (r *run) server(wraps ...func(net.Conn) net.Conn) *server {
	s := &server{Server: scripted.New()}
	s.addr = r.listen(func(conn net.Conn) {
		for _, wrap := range wraps {
			conn = wrap(conn)
		}
		s.Accept(conn)
	})
	r.closers = append(r.closers, s.Close)
	r.servers = append(r.servers, s)
	return s
}

// serve starts a server, and has the driver open a client for it.
func (r *run) serve(wraps ...func(net.Conn) net.Conn) *server {
	s := r.server(wraps...)
	r.open(s.addr)
	return s
}

// serveLevel2 is serve for a client with level 2, hold and inspect.
func (r *run) serveLevel2() *server {
	s := r.server()
	r.openLevel2("", s.addr)
	return s
}

func (r *run) setServerSecret(s *server, secret string) {
	if err := s.Secret([]byte(secret)); err != nil {
		r.fail("%w", err)
	}
}

func (s *server) cutAll() {
	for _, c := range s.Conns() {
		c.Cut()
	}
}

// unreachable is an address where connections are refused.
const unreachable = "127.0.0.1:1"

func (r *run) closeServers() {
	for _, c := range slices.Backward(r.closers) {
		c()
	}
}

func (r *run) traffic() (lines []string) {
	for _, s := range r.servers {
		for _, f := range s.Frames() {
			lines = append(lines, fmt.Sprintf("server %s, connection %d: %c id=%d wait=%d lease=%d key=%q",
				s.addr, f.Conn, rune(f.Op), f.ID, f.Wait, f.Lease, f.Key))
		}
	}
	return lines
}

// call is a request to the driver, and its report once done is set.
type call struct {
	r         *run
	what      string
	id        int
	startedAt time.Time
	ch        <-chan report
	rep       report
	done      bool

	key                *string // the key of an acquire or of holdTracked; otherwise nil
	acquiresBefore     int     // acquires of key that had arrived when the call began
	wantsIndeterminate bool    // the case expects the result "outcome unknown", so the request must not be resent
}

func (r *run) dispatch(q request, what string) *call {
	c := &call{r: r, what: what, startedAt: time.Now()}
	if q.Do == "acquire" && q.Key != nil {
		c.key, c.acquiresBefore = q.Key, r.acquires(*q.Key)
	}
	c.id, c.ch = r.send(q)
	return c
}

// report waits up to limit for the driver's report.
func (c *call) report(limit time.Duration) report {
	if c.done {
		return c.rep
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case c.rep = <-c.ch:
	case <-c.r.exited:
		select {
		case c.rep = <-c.ch:
		default:
			c.r.fail("%s: the driver exited without a report", c.what)
		}
	case <-timer.C:
		if n := c.arrived(); c.wantsIndeterminate && n > 1 { // the second request waits behind the first
			c.r.fail("%s: the request arrived %d times, want once", c.what, n)
		}
		c.r.failSlow("%s: no report after %v", c.what, limit)
	}
	c.done = true
	if c.rep.Result == unsupported {
		panic(failure{unsupportedError(c.what)})
	}
	return c.rep
}

// want waits for the report, and requires one of these results.
func (c *call) want(results ...string) report { return c.wantWithin(defaultTimeout, results...) }

func (c *call) wantWithin(limit time.Duration, results ...string) report {
	c.wantsIndeterminate = slices.Contains(results, indeterminate) && !slices.Contains(results, granted)
	rep := c.report(limit)
	if !slices.Contains(results, rep.Result) {
		fail := c.r.fail
		if c.timedOut(results) {
			fail = c.r.failSlow
		}
		fail("%s: the driver reports %q (%s), want %s", c.what, rep.Result, rep.Message, strings.Join(results, " or "))
	}
	return rep
}

// timedOut reports whether an unexpected result could be a correct client's timeout on a slow machine.
func (c *call) timedOut(wanted []string) bool {
	if time.Since(c.startedAt) < shortestDeadline {
		return false
	}
	switch c.rep.Result {
	case indeterminate:
		return true
	case notExecuted:
		return c.key != nil && c.arrived() == 0
	case notGranted:
		return slices.Contains(wanted, granted)
	}
	return false
}

// arrived returns how many acquires of the call's key the servers have seen since it began.
func (c *call) arrived() int {
	if c.key == nil {
		return 0
	}
	return c.r.acquires(*c.key) - c.acquiresBefore
}

func (r *run) acquires(key string) (n int) {
	for _, s := range r.servers {
		n += s.count(codec.OpAcquire, key)
	}
	return n
}

func (c *call) wantNotGranted(reason string) {
	if rep := c.want(notGranted); rep.Reason != reason {
		c.r.fail("%s: the reason is %q, want %q", c.what, rep.Reason, reason)
	}
}

func (c *call) wantMessage(text string) {
	if !strings.Contains(c.rep.Message, text) {
		c.r.fail("%s: the message %q does not name %q", c.what, c.rep.Message, text)
	}
}

// acquireParams are an acquire's durations. budget is how much of the lease must be left when it returns.
type acquireParams struct{ wait, lease, budget seconds }

// defaultParams are long enough that nothing times out or expires during a case.
var defaultParams = acquireParams{wait: 30, lease: 30}

func (r *run) acquire(key string) *call { return r.acquireFor(key, defaultParams) }

func (r *run) acquireFor(key string, t acquireParams) *call {
	return r.dispatch(request{Do: "acquire", Key: &key, Wait: &t.wait, Lease: &t.lease, Budget: &t.budget}, fmt.Sprintf("acquire %.20q", key))
}

// lock acquires key and requires a grant. The returned call serves as the lock's ticket (handle).
func (r *run) lock(key string, t acquireParams) *call {
	c := r.acquireFor(key, t)
	c.want(granted)
	return c
}

// hold starts a job: the client's hold runs work under the key k, or q.Keys. The call is granted when the work
// starts, and r.release lets the work return.
func (r *run) hold(q request, wait, lease seconds) *call {
	q.Do = "hold"
	q.Wait = &wait
	q.Lease = &lease
	if q.Keys == nil {
		q.Keys = []string{"k"}
	}
	return r.dispatch(q, "hold")
}

// holdTracked is hold of the key k for a short wait, in which a slow machine may never send the acquire. The call
// counts the acquires that arrive, so that timedOut can tell.
func (r *run) holdTracked(wait seconds) *call {
	before := r.acquires("k")
	c := r.hold(request{}, wait, 30)
	c.key, c.acquiresBefore = new("k"), before
	return c
}

func (r *run) release(ticket *call) *call {
	return r.dispatch(request{Do: "release", Ticket: ticket.id}, "release")
}

func (r *run) cancel(c *call) { r.dispatch(request{Do: "cancel", Call: c.id}, "cancel").want(done) }

// held asks whether the ticket is certainly valid.
func (r *run) held(ticket *call) bool {
	return r.dispatch(request{Do: "held", Ticket: ticket.id}, "held").wantWithin(6*defaultTimeout, held, notHeld).Result == held
}

func (r *run) closeClient() { r.dispatch(request{Do: "close"}, "close").want(done) }

func (s *server) count(op codec.Op, key string) (n int) {
	for _, f := range s.Frames() {
		if f.Op == op && f.Key == key {
			n++
		}
	}
	return n
}

// framesForK returns the requests with this op for the key k.
func (s *server) framesForK(op codec.Op) []scripted.Frame {
	return slices.DeleteFunc(s.Frames(), func(f scripted.Frame) bool { return f.Op != op || f.Key != "k" })
}

func (r *run) awaitFirst(s *server, op codec.Op, key string) (found scripted.Frame) {
	r.until(fmt.Sprintf("a request %c for %q arrives", rune(op), key), func() bool {
		frames := s.Frames()
		i := slices.IndexFunc(frames, func(f scripted.Frame) bool { return f.Op == op && f.Key == key })
		if i >= 0 {
			found = frames[i]
		}
		return i >= 0
	})
	return found
}

// until polls ok, and fails the case if ok is still false after defaultTimeout.
func (r *run) until(what string, ok func() bool) {
	r.untilWithin(defaultTimeout, what, ok)
}

func (r *run) untilWithin(limit time.Duration, what string, ok func() bool) {
	for end := time.Now().Add(limit); !ok(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(end) {
			r.failSlow("not after %v: %s", limit, what)
		}
	}
}

// wantSentOnce closes the client, and requires that these servers received exactly one acquire of key in total.
func (r *run) wantSentOnce(key string, servers ...*server) {
	r.closeClient()
	n := 0
	for _, s := range servers {
		n += s.count(codec.OpAcquire, key)
	}
	if n != 1 {
		r.fail("the acquire of %q arrived %d times, want once", key, n)
	}
}

// wantNothingSent closes the client, and requires that s received no request.
func (r *run) wantNothingSent(s *server) {
	r.closeClient()
	if frames := s.Frames(); len(frames) != 0 {
		r.fail("%d requests were sent, want none", len(frames))
	}
}

// tempFile writes a file that is removed after the case.
func (r *run) tempFile(content []byte) (path string) {
	f, err := os.CreateTemp("", "ticketing-conform-*.pem")
	if err != nil {
		r.fail("%w", err)
	}
	r.closers = append(r.closers, func() { os.Remove(f.Name()) })
	if _, err := f.Write(content); err != nil {
		r.fail("%w", err)
	}
	if err := f.Close(); err != nil {
		r.fail("%w", err)
	}
	return f.Name()
}

func (r *run) write(path, content string) { r.check(os.WriteFile(path, []byte(content), 0o600)) }

func (r *run) check(err error) {
	if err != nil {
		r.fail("%w", err)
	}
}
