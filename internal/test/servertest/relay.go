package servertest

import (
	"net"
	"sync"
	"testing"
	"time"
)

// Route is what a relay does with one connection.
type Route struct {
	Addr  string        // the server's address
	Delay time.Duration // added in each direction
	// VaryingDelay, if not nil, replaces Delay. It is called for each read.
	VaryingDelay func() time.Duration
	// Drops, if not nil, decides whether to discard the data of each read. It is called with nil
	// data at the end of the stream, and may discard that too.
	Drops func(data []byte, toServer bool) bool
}

// Relay is a TCP proxy for the connections of l, until the test finishes. It calls route for each, counting from 0.
func Relay(t testing.TB, l net.Listener, route func(n int) Route) {
	t.Cleanup(StartRelay(l, route))
}

// StartRelay is like [Relay], but runs until stop is called.
func StartRelay(l net.Listener, route func(n int) Route) (stop func()) {
	var all sync.WaitGroup
	over := make(chan struct{})
	all.Go(func() {
		for n := 0; ; n++ {
			front, err := l.Accept()
			if err != nil {
				return
			}
			r := route(n)
			all.Go(func() { r.serve(front, over) })
		}
	})
	return func() { l.Close(); close(over); all.Wait() }
}

func (r Route) serve(front net.Conn, over <-chan struct{}) {
	defer front.Close()
	back, err := net.DialTimeout("tcp", r.Addr, Timeout)
	if err != nil {
		return
	}
	defer back.Close()
	ended := make(chan bool, 2)
	go func() { ended <- r.forward(back, front, true) }()
	go func() { ended <- r.forward(front, back, false) }()
	for open := 2; open > 0; {
		select {
		case passedOn := <-ended:
			if passedOn {
				open--
			}
		case <-over:
			return
		}
	}
}

// forward copies one direction of a connection, and reports whether it has forwarded the end of the stream.
func (r Route) forward(to, from net.Conn, toServer bool) bool {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 1024)
	go func() {
		defer close(chunks)
		for buf := make([]byte, 32<<10); ; {
			n, err := from.Read(buf)
			if r.VaryingDelay != nil {
				r.Delay = r.VaryingDelay()
			}
			if n > 0 && (r.Drops == nil || !r.Drops(buf[:n], toServer)) {
				chunks <- chunk{append([]byte(nil), buf[:n]...), time.Now().Add(r.Delay)}
			}
			if err != nil {
				return
			}
		}
	}()
	var timer preciseTimer
	defer timer.close()
	for c := range chunks {
		timer.sleepUntil(c.due)
		if _, err := to.Write(c.data); err != nil {
			from.Close() // the destination is gone
		}
	}
	if r.Drops != nil && r.Drops(nil, toServer) {
		return false
	}
	if half, ok := to.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
		to.Close()
	}
	return true
}

// Listen listens on a free loopback port.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}
