package cluster

import (
	"io"
	"net/http"
	"time"

	"ticketing.example/internal/connlimit"
)

// MaxSilentConns is how many connections to the port for other nodes may be open
// without a whole request, those in their TLS handshake included. It is more
// than the members open at once, and limits the descriptors that such connections
// can take from clients and from the log.
const MaxSilentConns = 64

// limitRequests counts a connection as silent until its whole request has arrived. It limits the
// request to timeout and maxBody.
func limitRequests(conns *connlimit.Limiter, timeout time.Duration, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Body == http.NoBody {
			conns.Serving(r)
		} else {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(timeout))
			with := *r // the server looks at the body of r when it answers
			with.Body = &notifyingBody{http.MaxBytesReader(w, r.Body, maxBody), func() { conns.Serving(r) }}
			r = &with
		}
		next.ServeHTTP(w, r)
	})
}

// notifyingBody calls whole when it has been read to its end.
type notifyingBody struct {
	io.ReadCloser
	onEOF func()
}

// Read implements io.Reader.
func (b *notifyingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.onEOF()
	}
	return n, err
}
