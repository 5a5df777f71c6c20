// Package gateway serves locks as a JSON API over HTTP.
//
// It translates requests into calls of the Go client and keeps no lock state, so any node can answer any
// request. All calls share one connection to the leader, which keeps them in order. With ACCESS_FILE, each
// user has a queue in front of that connection (queue.go) and a budget within each limit (pools.go). The
// gateway never runs on an event loop. Package node starts it.
//
// Citations refer to docs/reference: "protocol §" to protocol.md, "client rules §" to client-rules.md, and
// "E" to protocol-extensions.md.
package gateway

import (
	"context"
	"crypto/tls"
	_ "embed" // the OpenAPI document
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"time"

	"ticketing.example/auth"
	"ticketing.example/client"
	"ticketing.example/internal/base/connlimit"
	"ticketing.example/internal/base/procs"
	"ticketing.example/internal/config/access"
)

// The range of Config.Connections.
const (
	MinConnections = 256
	MaxConnections = 8192
)

const (
	maxHeaderBytes        = 8 << 10
	maxBodyBytes          = 64 << 10
	preallocatedBodyBytes = 512     // a body up to this size gets its buffer before it arrives
	smallBodyBytes        = 4 << 10 // enough for the largest key set
	maxLargeBodies        = 64      // larger bodies that may be read at once; bounds the memory of slow senders

	headerTimeout      = 5 * time.Second  // also for the TLS handshake
	readTimeout        = 10 * time.Second // for the whole request
	writeTimeout       = 10 * time.Second
	idleTimeout        = 2 * time.Minute        // above the minute for which proxies usually keep a connection
	shutdownGrace      = 500 * time.Millisecond // until requests are cancelled at shutdown
	readyTimeout       = 500 * time.Millisecond
	redialDelay        = 25 * time.Millisecond
	spareProcessorTime = 15 * time.Minute // how long a request keeps a spare Go processor for the next one (package procs)
)

//go:embed openapi.json
var openAPI []byte

// Config configures a Gateway. Access holds the users that ACCESS_FILE defines.
type Config struct {
	Dial        func(context.Context) (net.Conn, error) // dials the leader, without TLS or secret; the connection closes on failover
	Ready       func() bool                             // false while the node is draining, hung or without a quorum
	Unfit       func() string                           // returns why this node's settings keep it from serving, or ""; may be nil
	Name        string                                  // identifies the gateway's connection to operators
	Secrets     *auth.Secrets                           // nil: no authentication
	Access      *access.Policy                          // nil: no users; otherwise its secrets replace Secrets
	Denied      func(user, key, client string)          // counts and logs a denied request; required with Access
	OldSecret   func(user, client string)               // called for each request with a secret that is being rotated out; may be nil
	TLS         *tls.Config                             // nil: plain HTTP
	Connections int                                     // maximum open HTTP connections
	Waiters     int                                     // maximum waiting acquires; New caps it at 7/8 of Connections, to leave room for other requests
	Processors  *procs.Governor
	Logger      *slog.Logger
}

// waitingConnections returns how many connections may be waiting acquires. An eighth is left for other requests.
func (c *Config) waitingConnections() int { return c.Connections - c.Connections/8 }

// Gateway answers HTTP requests for locks.
type Gateway struct {
	cfg              Config
	locks            *client.Client
	users            users
	holders          holderTable
	tls              atomic.Pointer[tls.Config]
	connections      *connlimit.Limiter
	pools            pools
	acquires, others queue // the users' queues, by kind of request
	extensionLocks   extensionLocks
	waitingUsers     waitingUsers
	waiters          atomic.Int64 // waiting acquires
	largeBodies      atomic.Int64 // bodies above smallBodyBytes being read; with users, pools counts them
	dialFailed       atomic.Bool  // the most recent dial failed
}

// New returns a Gateway; Serve starts it.
func New(cfg Config) *Gateway {
	cfg.Waiters = min(cfg.Waiters, cfg.waitingConnections())
	g := &Gateway{cfg: cfg, connections: connlimit.New(cfg.Connections, connlimit.KeepServing)}
	g.pools.init(&cfg)
	for _, q := range []*queue{&g.acquires, &g.others} {
		q.byUser, q.barrier = map[string]*userQueue{}, func(key string) { _, _ = g.locks.Inspect(context.Background(), key) }
	}
	g.extensionLocks.byID = map[extensionID]*extensionLock{}
	g.waitingUsers.byKeys = map[string]waitingUser{}
	g.users.acquires = map[string]map[*request]context.CancelCauseFunc{}
	g.SetAccess(cfg.Secrets, cfg.Access)
	if cfg.TLS != nil {
		g.SetTLS(cfg.TLS)
	}
	return g
}

// SetTLS replaces the certificates that new connections use.
func (g *Gateway) SetTLS(cfg *tls.Config) {
	cfg = cfg.Clone()
	cfg.NextProtos = []string{"http/1.1"} // one request at a time per connection, so Connections bounds requests too
	cfg.SessionTicketsDisabled = true     // a resumed session would outlive a replaced CA
	g.tls.Store(cfg)
}

// ballastBytes returns the size of a GC ballast. Without one, the heap of a server with few locks is so small
// that it is collected every few hundred requests. The ballast is never touched, so it is not resident, but
// it counts towards GOMEMLIMIT.
func ballastBytes() int64 { return min(16<<20, debug.SetMemoryLimit(-1)/64) }

// Serve answers requests until ctx is done, then cancels those that still wait. It closes ln.
func (g *Gateway) Serve(ctx context.Context, ln net.Listener) error {
	defer ln.Close()
	if err := g.connect(); err != nil {
		return err
	}
	defer g.locks.Close()
	defer runtime.KeepAlive(make([]byte, ballastBytes()))
	if g.cfg.TLS != nil {
		ln = tls.NewListener(ln, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return g.tls.Load(), nil }})
	}
	requests, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	server := &http.Server{
		Handler: http.HandlerFunc(g.handle), MaxHeaderBytes: maxHeaderBytes,
		ReadHeaderTimeout: headerTimeout, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout,
		ErrorLog:    slog.NewLogLogger(g.cfg.Logger.Handler(), slog.LevelDebug),
		BaseContext: func(net.Listener) context.Context { return requests },
		ConnContext: connlimit.ConnContext, ConnState: g.connections.ConnState,
	}
	defer server.Close()
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(connlimit.Retrying(ln, g.cfg.Logger)) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	cutOff := time.AfterFunc(shutdownGrace, func() {
		cancel(errStopping)
		g.locks.Close()
	})
	defer cutOff.Stop()
	grace, done := context.WithTimeout(context.Background(), 4*shutdownGrace) // cancelled requests need time to answer
	defer done()
	_ = server.Shutdown(grace) // Close cuts off the rest
	return nil
}

// connect creates the Go client, with a dummy address. Supervised tells it that the connection closes when the
// leader changes, so it need not give up on slow replies.
func (g *Gateway) connect() (err error) {
	g.locks, err = client.New(client.Config{Addrs: []string{"leader:1"}, DialContext: g.dial, Name: g.cfg.Name, Sessions: 1, Supervised: true})
	return err
}

// dial ignores the address, as the node knows its leader. It retries by itself, because the
// client's backoff would prolong a failover.
func (g *Gateway) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	for {
		conn, err := g.cfg.Dial(ctx)
		g.dialFailed.Store(err != nil)
		if err == nil {
			if g.cfg.Access != nil {
				conn = g.newAttributingConn(conn)
			}
			return conn, nil
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(redialDelay):
		}
	}
}

// reachesLeader reports whether the leader is reachable, for /readyz. After a failed dial it dials again,
// because a load balancer may send no other request that would.
func (g *Gateway) reachesLeader(ctx context.Context) bool {
	if !g.dialFailed.Load() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	conn, err := g.dial(ctx, "", "")
	if err == nil {
		conn.Close()
	}
	return err == nil
}

func (g *Gateway) handle(w http.ResponseWriter, r *http.Request) {
	g.cfg.Processors.Enter()
	defer g.cfg.Processors.LeaveSpare(spareProcessorTime)
	if err := g.route(w, r); err != nil {
		problemOf(err).write(w)
	}
}

func (g *Gateway) route(w http.ResponseWriter, r *http.Request) error {
	op, isOperation := operations[r.URL.Path]
	switch {
	case isOperation && r.Method == http.MethodPost:
		return g.execute(w, r, op)
	case isOperation:
		w.Header().Set("Allow", "POST")
		return badMethod.because("the method must be POST")
	case r.URL.Path != "/v1/openapi.json" && r.URL.Path != "/readyz":
		return notFound.because("no such route; see /v1/openapi.json")
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.Header().Set("Allow", "GET, HEAD")
		return badMethod.because("the method must be GET")
	case r.URL.Path == "/v1/openapi.json":
		send(w, http.StatusOK, "application/json", openAPI)
	default:
		return g.handleReady(w, r)
	}
	return nil
}

func (g *Gateway) handleReady(w http.ResponseWriter, r *http.Request) error {
	if !g.cfg.Ready() {
		return unavailable.because("this node is draining, hung or without a quorum, or has no data yet")
	}
	if err := g.checkSettings(); err != nil {
		return err
	}
	if !g.reachesLeader(r.Context()) {
		return unavailable.because("this node cannot connect to the leader")
	}
	reply(w, result{})
	return nil
}

// checkSettings fails if this node would judge callers by weaker rules than its cluster.
func (g *Gateway) checkSettings() error {
	if g.cfg.Unfit == nil {
		return nil
	}
	if why := g.cfg.Unfit(); why != "" {
		return unavailable.because("this node's settings differ from the cluster's: %s", why)
	}
	return nil
}

func (g *Gateway) execute(w http.ResponseWriter, r *http.Request, op operation) error {
	req := request{arrived: time.Now()}
	// Browsers send Origin with every POST, so this also stops DNS rebinding.
	if r.Header["Origin"] != nil || r.Header["Sec-Fetch-Site"] != nil {
		return forbidden.because("requests from web pages are refused")
	}
	if err := g.checkSettings(); err != nil {
		return err
	}
	if !g.authenticate(r, &req) {
		w.Header().Set("WWW-Authenticate", "Bearer")
		return unauthorized.because("missing or wrong secret: send the header Authorization: Bearer SECRET")
	}
	if r.URL.RawQuery != "" {
		return badRequest.because("query parameters are not read: put the fields in the JSON body")
	}
	body, err := g.readBody(w, r, &req)
	if err == nil {
		err = req.parse(body, op)
	}
	if err == nil {
		err = g.authorize(r, &req)
	}
	if err != nil {
		return err
	}
	req.perUserLimits = g.hasUsers()
	if req.perUserLimits {
		done, err := g.admitConnection(&req, g.users.policy.Load())
		if err != nil {
			return err
		}
		defer done()
	}
	g.connections.Serving(r)
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // send sets the deadline after the wait
	err = op.run(g, w, r, &req)
	if err != nil && problemOf(err).Code == unavailable.Code {
		if mismatch := g.checkSettings(); mismatch != nil { // the cluster's settings changed while the request waited
			return unavailable.because("the request was not executed: %v", mismatch)
		}
	}
	return err
}
