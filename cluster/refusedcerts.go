package cluster

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"time"

	"ticketing.example/internal/base/loglimit"
	"ticketing.example/internal/config/credentials"
)

const refusedCertLogInterval = 10 * time.Second

// refusedCertLog logs the certificates that the peer port refuses because of CLUSTER_TLS_PEER_NAMES.
type refusedCertLog struct {
	log   *slog.Logger
	limit loglimit.Limit
}

// handleClosed must be called for each connection that the peer port has closed.
func (r *refusedCertLog) handleClosed(conn net.Conn) {
	encrypted, ok := conn.(*tls.Conn)
	if !ok {
		return
	}
	refused, ok := errors.AsType[*credentials.PeerNameError](encrypted.Handshake()) // only repeats the handshake's result
	if !ok {
		return
	}
	if times, ok := r.limit.Allow(refusedCertLogInterval); ok {
		r.log.Warn("the peer port refused a certificate without a name of CLUSTER_TLS_PEER_NAMES",
			"addr", conn.RemoteAddr().String(), "certificate", refused.Names, "times", times)
	}
}
