package cluster

import (
	"io"
	"net/http"
	"time"

	"ticketing.example/internal/base/connlimit"
)

// MaxSilentConns limits the connections to the peer port that have not delivered a complete request yet,
// including those in their TLS handshake. It exceeds what the members open at once, and bounds the file
// descriptors that such connections can take from clients and from the WAL.
const MaxSilentConns = 64

// limitRequests counts a connection against MaxSilentConns until its whole request has arrived. The body must
// arrive within timeout, and have at most maxBody bytes.
func limitRequests(conns *connlimit.Limiter, timeout time.Duration, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Body == http.NoBody {
			conns.Serving(r)
		} else {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(timeout))
			with := *r // a copy, because net/http inspects the original body when it responds
			with.Body = &notifyingBody{http.MaxBytesReader(w, r.Body, maxBody), func() { conns.Serving(r) }}
			r = &with
		}
		next.ServeHTTP(w, r)
	})
}

// notifyingBody is a request body that calls onEOF when it has been read completely.
type notifyingBody struct {
	io.ReadCloser
	onEOF func()
}

func (b *notifyingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.onEOF()
	}
	return n, err
}

// rejectBrowsers rejects requests from web pages, recognized by the headers that browsers add. Without TLS,
// any page that an operator has open could otherwise post to the peer port.
func rejectBrowsers(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "" {
			http.Error(w, "this port is for the nodes of the cluster", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}
