package node

import (
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// oldSecretLogInterval is how often the log may mention the same caller again.
	oldSecretLogInterval = time.Minute
	// maxOldCallers bounds the callers that are logged per interval.
	maxOldCallers = 100
)

// oldSecretCallers counts and logs HTTP requests whose secret is being rotated out. Unlike other clients,
// HTTP callers have no connection that an operator could list.
type oldSecretCallers struct {
	requests atomic.Uint64

	mu     sync.Mutex
	logged map[[2]string]bool // user and host of the callers logged in this interval
	since  time.Time          // start of this interval
}

func (o *oldSecretCallers) note(log *slog.Logger, user, addr string) {
	o.requests.Add(1)
	host, _, _ := net.SplitHostPort(addr)
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Since(o.since) > oldSecretLogInterval {
		o.logged, o.since = map[[2]string]bool{}, time.Now()
	}
	if caller := [2]string{user, host}; !o.logged[caller] && len(o.logged) < maxOldCallers {
		o.logged[caller] = true
		log.Info("an HTTP caller uses an old secret: not the first of its file", "user", user, "client", host)
	}
}
