package admin

import (
	"net/http"
	"net/http/pprof"
	"os"
	"runtime"
	"strconv"
	"sync"
	"time"
)

const (
	contentionSeconds = 5      // default duration of a block or mutex profile
	maxProfileSeconds = 300    // maximum duration of any profile
	maxProfiles       = 4      // concurrent profile requests; one more gets 503
	blockRateNanos    = 10_000 // one sample for each 10 µs blocked
	mutexFraction     = 10     // one of 10 contended unlocks
)

// addProfiles adds the handlers of net/http/pprof to routes, with limits on concurrency and duration.
func addProfiles(routes routeTable) {
	inProgress := make(chan struct{}, maxProfiles)
	handle := func(path string, h http.Handler) {
		routes["GET /debug/pprof/"+path] = func(w http.ResponseWriter, r *http.Request) {
			if text := r.URL.Query().Get("seconds"); text != "" {
				if n, err := strconv.Atoi(text); err != nil || n < 1 || n > maxProfileSeconds {
					http.Error(w, "seconds is 1.."+strconv.Itoa(maxProfileSeconds), http.StatusBadRequest)
					return
				}
			}
			select {
			case inProgress <- struct{}{}:
				defer func() { <-inProgress }()
				h.ServeHTTP(w, r)
			default:
				w.Header().Set("Retry-After", "1")
				http.Error(w, "too many profiles at once", http.StatusServiceUnavailable)
			}
		}
	}
	handle("", http.HandlerFunc(pprof.Index))
	handle("cmdline", http.HandlerFunc(programName))
	handle("profile", http.HandlerFunc(pprof.Profile))
	handle("symbol", http.HandlerFunc(pprof.Symbol))
	handle("trace", http.HandlerFunc(pprof.Trace))
	handle("block", &contentionProfile{name: "block", on: func() func() {
		runtime.SetBlockProfileRate(blockRateNanos)
		return func() { runtime.SetBlockProfileRate(0) }
	}})
	handle("mutex", &contentionProfile{name: "mutex", on: func() func() {
		before := runtime.SetMutexProfileFraction(mutexFraction)
		return func() { runtime.SetMutexProfileFraction(before) }
	}})
}

// programName replaces pprof.Cmdline, and omits the arguments: they may contain a secret, and by default
// reads need no authentication.
func programName(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Write([]byte(os.Args[0]))
}

// contentionProfile serves the block or mutex profile. Sampling slows the server, so it is enabled only while
// at least one request is collecting the profile.
type contentionProfile struct {
	name string
	on   func() (off func()) // enables sampling

	mu     sync.Mutex
	active int    // requests that are collecting now
	off    func() // set while active > 0
}

func (c *contentionProfile) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	seconds := contentionSeconds
	if text := query.Get("seconds"); text != "" {
		seconds, _ = strconv.Atoi(text) // validated in addProfiles
	}
	duration := time.Duration(seconds) * time.Second
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(duration + writeTimeout))
	c.begin()
	defer c.end()
	if debug := query.Get("debug"); debug != "" && debug != "0" {
		// The text format is cumulative, so sample for the duration, and then print the totals.
		select {
		case <-time.After(duration):
		case <-r.Context().Done():
		}
		query.Del("seconds")
	} else {
		query.Set("seconds", strconv.Itoa(seconds))
	}
	request := r.Clone(r.Context())
	request.URL.RawQuery = query.Encode()
	pprof.Handler(c.name).ServeHTTP(w, request)
}

func (c *contentionProfile) begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.active == 0 {
		c.off = c.on()
	}
	c.active++
}

func (c *contentionProfile) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.active--
	if c.active == 0 {
		c.off()
	}
}
