package scripted

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// Frame is one request as it arrived.
type Frame struct {
	Conn    int       // number of the connection, from 1
	At      time.Time // when its last byte was read
	Op      codec.Op
	Wait    uint8  // seconds; acquire only
	Lease   uint8  // seconds; acquire only
	Seconds uint32 // lease extension only
	ID      uint64 // owner of an acquire, token of a release or an extension
	Key     string // the key, or several separated by spaces, or a key with the mask of several permits (E15)

	// These come with the protocol extensions, whose acquires (Q, W) and extend (X) have Op OpAcquire and OpExtend.
	LongWait uint32 // full wait in seconds; Wait is capped at 255
	Limit    uint16 // maximum number of holders
	Keep     bool   // the key stays locked after the work
	Name     string // holder name from the client's last hello frame

	// These come with level 2 of the extensions.
	ExactWait time.Duration // the wait as sent; Wait and LongWait are rounded up
	Waited    time.Duration // time that the caller waited in earlier attempts
	MixLimits bool          // the acquire may join semaphore holders with other limits
	Slot      bool          // the acquire asks for a slot, or the extension says that its hold has one
	Job       bool          // the acquire or the extension is that of a job (E14). A keep of 0 s has Op OpRelease, and Keep
	Again     bool          // the job's last attempt was doubted
	Permits   int           // how many permits the frame is about, if it is several; else 0
	Renew     bool          // the extension must not shorten the lease
	Channel   uint32        // a connection number that survives reconnects
}

// Server is a fake lock server whose reaction to each frame a test can script with Orders. Create one with New.
type Server struct {
	table *table

	mu        sync.Mutex
	cond      sync.Cond
	scripts   [][]Order // one for each future connection
	otherwise Order
	secrets   *auth.Secrets
	greeting  []byte
	extended  bool
	noSlots   bool
	noJobs    bool
	noPermits bool
	user      string
	dials     []dialOrder
	frames    []Frame
	conns     []*Conn
	closed    bool
	wg        sync.WaitGroup
}

// New returns a server that behaves like a real one (see Honest) until it is given a script. It has both levels of
// the protocol extensions. A cancel consumes an order like any frame. A hello consumes none, and is not recorded.
func New() *Server {
	s := &Server{otherwise: Honest(), extended: true}
	s.cond.L = &s.mu
	s.table = newTable()
	return s
}

// Script gives orders to the next connection that has none yet: the first
// order is for its first frame, and so on.
func (s *Server) Script(orders ...Order) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scripts = append(s.scripts, orders)
}

// Otherwise sets the order for frames beyond the script, on new connections. The default is Honest.
func (s *Server) Otherwise(o Order) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.otherwise = o
}

// Secret makes the server demand authentication by one of these secrets, on
// connections made from now on (protocol §8). None: no authentication.
func (s *Server) Secret(secrets ...[]byte) error {
	var all *auth.Secrets
	if len(secrets) > 0 {
		var err error
		if all, err = auth.NewSecrets(secrets...); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.secrets = all
	return nil
}

// Greeting makes new connections send line, valid or not, instead of the greeting of protocol §8.
func (s *Server) Greeting(line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.greeting = []byte(line)
}

// NoExtensions makes new connections speak plain protocol 1: they answer a hello with N.
func (s *Server) NoExtensions() { s.setExtended(false) }

// Extensions undoes NoExtensions.
func (s *Server) Extensions() { s.setExtended(true) }

// NoSlots makes new connections act like those of a server without slots: they announce none, and close at a frame for one.
func (s *Server) NoSlots() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noSlots = true
}

// NoJobs makes new connections act like those of a server without jobs: they announce only slots, and close at a flag of
// a job, or at a keep of 0 s.
func (s *Server) NoJobs() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noJobs = true
}

// NoPermits makes new connections act like those of a server that grants one permit at a time: they announce only slots
// and jobs, and close at a frame about several permits.
func (s *Server) NoPermits() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noPermits = true
}

func (s *Server) setExtended(extended bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.extended = extended
}

// dialOrder is the scripted fault for one call of DialContext.
type dialOrder struct {
	err  error
	hang bool // the dial blocks until its context is done
	full bool // the dial succeeds, and the connection closes at once
}

// ErrRefused is what RefuseDials fails with.
var ErrRefused = errors.New("scripted: connection refused")

// RefuseDials makes the next n calls of DialContext fail.
func (s *Server) RefuseDials(n int) { s.orderDials(n, dialOrder{err: ErrRefused}) }

// HangDials makes the next n calls of DialContext block until their context is done.
func (s *Server) HangDials(n int) { s.orderDials(n, dialOrder{hang: true}) }

// CloseDials makes the next n calls of DialContext get a closed connection, as from a full server.
func (s *Server) CloseDials(n int) { s.orderDials(n, dialOrder{full: true}) }

func (s *Server) orderDials(n int, o dialOrder) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range n {
		s.dials = append(s.dials, o)
	}
}

// DialContext connects to the server in memory. It has the type of
// client.Config.DialContext.
func (s *Server) DialContext(ctx context.Context, _, _ string) (net.Conn, error) {
	s.mu.Lock()
	var o dialOrder
	if len(s.dials) > 0 {
		o, s.dials = s.dials[0], s.dials[1:]
	}
	s.mu.Unlock()
	if o.hang {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if o.err != nil {
		return nil, o.err
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	here, there := pipe()
	if o.full {
		there.Close()
		return here, nil
	}
	if !s.Accept(there) {
		return nil, ErrRefused
	}
	return here, nil
}

// Serve accepts from l until l is closed, and returns l's error.
func (s *Server) Serve(l net.Listener) error {
	for {
		conn, err := l.Accept()
		if err != nil {
			return err
		}
		if !s.Accept(conn) {
			return net.ErrClosed
		}
	}
}

// Accept takes over and serves a connection made elsewhere, such as the server's side of TLS. If the server is
// closed, it closes conn and returns false.
func (s *Server) Accept(conn net.Conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		conn.Close()
		return false
	}
	c := &Conn{
		srv: s, conn: conn, id: len(s.conns) + 1,
		otherwise: s.otherwise, secrets: s.secrets, greeting: s.greeting, extended: s.extended, user: s.user,
		noSlots: s.noSlots, noJobs: s.noJobs || s.noSlots, noPermits: s.noPermits || s.noJobs || s.noSlots,
		wake:      make(chan struct{}, 1),
		closingCh: make(chan struct{}), readerDone: make(chan struct{}),
	}
	if len(s.scripts) > 0 {
		c.script, s.scripts = s.scripts[0], s.scripts[1:]
	}
	for _, o := range append([]Order{c.otherwise}, c.script...) {
		c.exact = c.exact || o.read >= 0 // an order reads only part of a frame
	}
	s.conns = append(s.conns, c)
	s.wg.Go(c.write)
	s.wg.Go(c.read)
	return true
}

// Frames returns every request so far, in the order of arrival. Keep-alives
// are not among them.
func (s *Server) Frames() []Frame {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]Frame(nil), s.frames...)
}

// Await waits until n requests have arrived and returns the n-th. A synctest test can call synctest.Wait and
// Frames instead.
func (s *Server) Await(ctx context.Context, n int) (Frame, error) {
	stop := context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.cond.Broadcast()
	})
	defer stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.frames) < n {
		if err := ctx.Err(); err != nil {
			return Frame{}, fmt.Errorf("scripted: %d of %d requests: %w", len(s.frames), n, err)
		}
		s.cond.Wait()
	}
	return s.frames[n-1], nil
}

// Conns returns every connection so far, oldest first.
func (s *Server) Conns() []*Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]*Conn(nil), s.conns...)
}

// Open returns how many connections neither side has closed.
func (s *Server) Open() int {
	n := 0
	for _, c := range s.Conns() {
		if !c.Ended() {
			n++
		}
	}
	return n
}

// Close closes every connection and waits for the server's goroutines.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	conns := append([]*Conn(nil), s.conns...)
	s.mu.Unlock()
	for _, c := range conns {
		c.Cut()
	}
	s.wg.Wait()
	s.table.close()
}

func (s *Server) record(f Frame) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.frames = append(s.frames, f)
	s.cond.Broadcast()
}

// Network maps addresses to scripted servers. One server may have several addresses.
type Network map[string]*Server

// DialContext has the type of client.Config.DialContext. Unknown addresses refuse.
func (n Network) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	srv, ok := n[addr]
	if !ok {
		return nil, fmt.Errorf("dial %s: %w", addr, ErrRefused)
	}
	return srv.DialContext(ctx, network, addr)
}

// Close closes every server.
func (n Network) Close() {
	for _, srv := range n {
		srv.Close()
	}
}
