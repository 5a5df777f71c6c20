package cluster

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"ticketing.example/internal/config/credentials"
)

const refusedCertLogInterval = 10 * time.Second

// refusedCertLog logs the certificates that the peer port refuses because of CLUSTER_TLS_PEER_NAMES.
type refusedCertLog struct {
	log *slog.Logger

	mu       sync.Mutex
	loggedAt time.Time
	times    int // refusals since the last line
}

// handleClosed must be called for each connection that the peer port has closed.
func (r *refusedCertLog) handleClosed(conn net.Conn, now time.Time) {
	encrypted, ok := conn.(*tls.Conn)
	if !ok {
		return
	}
	refused, ok := errors.AsType[*credentials.PeerNameError](encrypted.Handshake()) // only repeats the handshake's result
	if !ok {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.times++
	if now.Sub(r.loggedAt) < refusedCertLogInterval {
		return
	}
	r.log.Warn("the peer port refused a certificate without a name of CLUSTER_TLS_PEER_NAMES",
		"addr", conn.RemoteAddr().String(), "certificate", refused.Names, "times", r.times)
	r.loggedAt, r.times = now, 0
}
