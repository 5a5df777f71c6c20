package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/auth"
	"ticketing.example/internal/admin/api"
	"ticketing.example/internal/connlimit"
	"ticketing.example/internal/history"
	"ticketing.example/internal/procs"
	"ticketing.example/loop"
)

// Limits of the endpoint. All are far above what a monitoring system and a few
// open dashboards need, and low enough that the endpoint cannot starve the
// lock server of file descriptors or memory.
const (
	// MaxConnections is how many admin connections are served at once. One
	// more takes the place of another. Package node reserves file
	// descriptors for them.
	MaxConnections = 64

	maxScrapes      = 4                // concurrent /metrics requests; one more gets 503
	maxHeaderBytes  = 16 << 10         // of one request
	headerTimeout   = 5 * time.Second  // until the request's head is there
	readTimeout     = 10 * time.Second // until the whole request is there
	writeTimeout    = 10 * time.Second // for the answer; profiles prolong it by their own length
	idleTimeout     = 15 * time.Second // of a kept connection between requests
	shutdownTimeout = time.Second      // for requests under way when the process ends
	snapshotTimeout = time.Second      // after it, what the loops published last is shown
)

// Source is the server as this package sees it. *loop.Server is one.
type Source interface {
	// Snapshot returns what the loops last published, with up to queues of the
	// longest queues of each; it never makes a loop wait.
	Snapshot(ctx context.Context, queues int) loop.Snapshot
	// Ready reports whether new work is accepted: not starting, not draining.
	Ready() bool
	// PausedUntil returns when the pause after a crash ends: no key is granted before.
	// Zero: there is none.
	PausedUntil() time.Time
	// Resume ends the pause after a crash, and reports whether there was one.
	Resume() (paused bool, err error)
	// Locks calls f for every holder of every key. It never makes a loop wait for long.
	Locks(ctx context.Context, f func(*loop.Lock)) error
	// Waiters is Locks for the attempts in all queues.
	Waiters(ctx context.Context, f func(key string, w *loop.Waiting)) error
	// Lock returns a held key and the first of its waiters.
	Lock(ctx context.Context, key string, waiters int) (lock loop.Lock, queue []loop.Waiting, held bool, err error)
	// Holders returns the oldest holders of a key.
	Holders(ctx context.Context, key string, most int) ([]loop.Lock, error)
	// Free releases a key for an operator, if the token holds it.
	Free(ctx context.Context, key string, token uint64) (freed bool, err error)
	// FreeAll is Free for many holds, and returns how many it has freed.
	FreeAll(ctx context.Context, holds []loop.Lock) (int, error)
	// Connections returns the connections that are served.
	Connections(ctx context.Context) ([]loop.LiveConnection, error)
	// EndConnection closes a connection, and reports whether it was there.
	EndConnection(ctx context.Context, number uint32) (bool, error)
	// Connection returns the connection with a number, if it is still known.
	Connection(number uint32) (c loop.Connection, known bool)
}

// Config is what New needs; Cluster and Processors may be left out.
type Config struct {
	Source        Source
	Cluster       Cluster // nil: a single node
	Build         api.Build
	Logger        *slog.Logger
	Hosts         []string        // names by which requests may ask for this endpoint, beside those of guard.go
	Token         auth.Secret     // allows changes from other machines; empty: there is none
	TokenForReads bool            // every request but the health checks needs Token, or ReadToken
	ReadToken     auth.Secret     // allows no change; empty: there is none
	Processors    *procs.Governor // told of requests: they shall not wait for an event loop's processor

	History         *history.Recorder // nil: none is recorded
	Hung            func() bool       // whether an event loop does not respond; nil: never
	DroppedLogLines func() uint64     // nil: none are dropped
	StateDiskFull   func() bool       // whether STATE_DIR lacks room; nil: never

	Reload      func(context.Context) error // reads secrets and certificates again; nil: there is no such route
	ReloadError func() string               // why the last reload failed, or empty; nil: none fails

	OldSecretRequests func() uint64 // of the HTTP API; nil: none
}

// Validate reports the first missing field.
func (c *Config) Validate() error {
	switch {
	case c.Source == nil:
		return errors.New("admin: no Source")
	case c.Logger == nil:
		return errors.New("admin: no Logger")
	}
	return nil
}

// Server answers the admin endpoint's requests.
type Server struct {
	source          Source
	cluster         Cluster // nil: a single node
	build           api.Build
	log             *slog.Logger
	token           auth.Secret
	readToken       auth.Secret // Config.ReadToken
	tokenForReads   bool        // Config.TokenForReads
	hosts           []string
	procs           *procs.Governor
	hung            func() bool
	droppedLogLines func() uint64
	stateDiskFull   func() bool // Config.StateDiskFull
	handler         http.Handler
	conns           *connlimit.Limiter
	listing         chan struct{} // has an item while the list of keys is read
	timeouts
	sampler    sampler
	history    *history.Recorder            // may be nil
	blocked    atomic.Pointer[[]blockedKey] // of watchBlocked; nil: it has not looked yet
	lastGaveUp uint64                       // attempts, at the last look of watchBlocked, which alone uses it
	panics     atomic.Uint64                // of handlers, each a defect

	reload            func(context.Context) error
	reloadError       func() string
	oldSecretRequests func() uint64 // Config.OldSecretRequests
}

// timeouts is how long clients may take; tests have more of it.
type timeouts struct{ header, read, write, idle, shutdown time.Duration }

// New makes a Server; Serve starts it.
func New(cfg Config) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	s := &Server{
		source: cfg.Source, cluster: cfg.Cluster, build: cfg.Build, log: cfg.Logger, procs: cfg.Processors,
		token: bytes.TrimSpace(cfg.Token), readToken: bytes.TrimSpace(cfg.ReadToken), reload: cfg.Reload, reloadError: cfg.ReloadError,
		tokenForReads: cfg.TokenForReads, history: cfg.History, hung: cfg.Hung, droppedLogLines: cfg.DroppedLogLines, stateDiskFull: cfg.StateDiskFull,
		hosts:   allowedHosts(cfg.Hosts),
		listing: make(chan struct{}, 1),
		conns:   connlimit.New(MaxConnections, connlimit.EvictServing), timeouts: timeouts{headerTimeout, readTimeout, writeTimeout, idleTimeout, shutdownTimeout},
	}
	if s.hung == nil {
		s.hung = func() bool { return false }
	}
	if s.droppedLogLines == nil {
		s.droppedLogLines = func() uint64 { return 0 }
	}
	if s.oldSecretRequests = cfg.OldSecretRequests; s.oldSecretRequests == nil {
		s.oldSecretRequests = func() uint64 { return 0 }
	}
	if s.reloadError == nil {
		s.reloadError = func() string { return "" }
	}
	mux := http.NewServeMux()
	if s.reload != nil {
		mux.HandleFunc("POST /reload", s.handleReload)
	}
	mux.HandleFunc("GET /healthz", s.handleHealth)
	mux.HandleFunc("GET /readyz", s.handleReady)
	mux.HandleFunc("GET /status", s.onLeaderIfRequested(s.handleStatus))
	mux.HandleFunc("GET /{$}", handlePage)
	mux.HandleFunc("POST /resume", s.onLeader(s.handleResume))
	mux.HandleFunc("GET /history", s.onLeaderIfRequested(s.handleSamples))
	mux.HandleFunc("GET /history/events", s.handleEvents)
	mux.HandleFunc("GET /history/top", s.handleTop)
	mux.HandleFunc("GET /keys", s.onLeader(s.handleKeys))
	mux.HandleFunc("POST /keys/free", s.onLeader(s.handleFree))
	mux.HandleFunc("POST /keys/free-matching", s.onLeader(s.handleFreeMatching))
	mux.HandleFunc("GET /connections", s.onLeader(s.handleConnections))
	mux.HandleFunc("POST /connections/end", s.onLeader(s.handleEndConnection))
	mux.Handle("GET /metrics", s.metricsHandler())
	s.addClusterRoutes(mux)
	addProfiles(mux)
	s.handler = s.guard(mux)
	return s, nil
}

// Handler returns the endpoint's handler, for tests and for other listeners.
func (s *Server) Handler() http.Handler { return s.handler }

// Serve answers requests on ln until ctx is done, lets requests under way end
// for a short time, and closes ln. It returns nil after such an end and the
// listener's error otherwise.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	// Requests live in a context of their own: a profile under way must end
	// when the process does, not hold it up.
	requests, cancel := context.WithCancel(context.WithoutCancel(ctx))
	server := &http.Server{
		Handler:           s.handler,
		ReadHeaderTimeout: s.header,
		ReadTimeout:       s.read,
		WriteTimeout:      s.write,
		IdleTimeout:       s.idle,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		BaseContext:       func(net.Listener) context.Context { return requests },
		ConnState:         s.conns.ConnState,
		ConnContext:       connlimit.ConnContext,
	}
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel()
	background.Go(func() { s.sampler.run(requests, s.snapshot) })
	background.Go(func() { s.watchBlocked(requests) })
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(ln) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	cancel()
	grace, done := context.WithTimeout(context.Background(), s.timeouts.shutdown)
	defer done()
	if server.Shutdown(grace) != nil {
		server.Close()
	}
	<-ended
	return nil
}

// guard gives every answer its common headers and turns a panic of a handler
// into a counted and logged 500.
func (s *Server) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.procs.Enter()
		defer s.procs.Leave()
		s.conns.Serving(r)
		defer func() {
			cause := recover()
			if cause == nil {
				return
			}
			if cause == http.ErrAbortHandler {
				panic(cause)
			}
			s.logPanic("request "+r.URL.Path, cause)
			http.Error(w, "internal error; see the log", http.StatusInternalServerError)
		}()
		h := w.Header()
		h.Set("Cache-Control", "no-store")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		if !slices.Contains(anyHostPaths, r.URL.Path) && !isFromNode(r) && !s.isAllowedHost(r.Host) {
			refuseHost(w, r)
			return
		}
		if isCrossSite(r) {
			http.Error(w, "requests from other sites are refused: enter this address directly, or use curl", http.StatusForbidden)
			return
		}
		if r.Method != http.MethodGet && r.Method != http.MethodHead && hasBearerToken(r, s.readToken) {
			writeJSON(w, http.StatusForbidden, api.ClusterAnswer{Error: "the read token allows no change: use the admin token"})
			return
		}
		if why := s.refuseAnonymous(r); why != "" {
			h.Set("WWW-Authenticate", "Bearer")
			writeJSON(w, http.StatusUnauthorized, api.ClusterAnswer{Error: why})
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (s *Server) handleHealth(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if s.hung() {
		http.Error(w, "an event loop is hung", http.StatusServiceUnavailable)
		return
	}
	w.Write([]byte("alive\n"))
}

func (s *Server) handleReady(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	switch why := s.clusterNotReady(); {
	case s.hung():
		http.Error(w, "not ready: an event loop is hung", http.StatusServiceUnavailable)
	case !s.source.Ready():
		w.WriteHeader(http.StatusServiceUnavailable)
		w.Write([]byte("not ready\n"))
	case why != "":
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintln(w, "not ready:", why)
	default: // during a pause too: clients shall connect, and queue
		answer := "ready"
		if pause := api.DescribePause(s.source.PausedUntil(), time.Now()); pause != "" {
			answer += ", but " + pause
		}
		fmt.Fprintln(w, answer)
	}
}

// logPanic counts and logs a recovered panic with its stack.
func (s *Server) logPanic(where string, cause any) {
	s.panics.Add(1)
	s.log.Error("admin endpoint panicked", "where", where, "cause", cause, "stack", string(debug.Stack()))
}

// snapshot is the one way this package looks at the server.
func (s *Server) snapshot(ctx context.Context, queues int) loop.Snapshot {
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	snap := s.source.Snapshot(ctx, queues)
	snap.Ready = snap.Ready && !s.hung() && s.clusterNotReady() == ""
	return snap
}
