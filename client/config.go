package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Config says how to reach a server. Only Addrs is required. New copies it.
// [ConfigFromEnv] fills one from the environment.
type Config struct {
	// Addrs are the servers, each as host:port; at least one. In a cluster, the client finds the leader.
	Addrs []string
	// Secret is the server's secret (protocol §8), or the contents of its secret file. Leave it empty if the
	// server has none.
	Secret []byte
	// SecretFile is the path of a secret file, instead of Secret. New reads it, and each connection
	// reads it again, so the secret can be rotated while locks are held. If a later read fails or finds
	// no secret, the client uses the last one and logs a warning. A pipe is read only once.
	SecretFile string
	// SecretFunc is like SecretFile, for a secret that is kept elsewhere. It returns what Secret would be.
	// New makes the first call. Later calls run one at a time on another goroutine; if one is slow, a later
	// connection uses its result. Close cancels the context, and does not wait for the call.
	SecretFunc func(ctx context.Context) ([]byte, error)
	// TLS wraps the connections. Nil: plaintext. If a server refuses a new certificate from GetClientCertificate, the
	// client presents the last accepted one.
	//
	// An empty ServerName is filled in from the address, unless InsecureSkipVerify is set without VerifyConnection.
	// For an IP address, Go leaves the ServerName of VerifyConnection's argument empty, and an empty
	// x509.VerifyOptions.DNSName accepts any host. So check an IP address yourself.
	TLS *tls.Config
	// Sessions is the maximum number of pipelined connections to a server; further ones are opened when calls
	// overlap. 0 means 2, with the second opened only beyond 256 concurrent calls.
	Sessions int
	// DialContext opens a connection. Nil means a net.Dialer that detects a dead peer within 30 s. The function
	// must return when its context is done. The connection's Close must unblock Read and Write. Its Write must
	// report an exact byte count, because that count decides whether a request was sent.
	DialContext func(ctx context.Context, network, addr string) (net.Conn, error)
	// Logger receives opened and closed connections, redirects, and server faults. Nil logs nothing, except that
	// the errors of a Candidate or a Spread go to slog.Default. Its handler must not block: the client logs while it reconnects,
	// so a stuck handler, such as one that writes to a full pipe, can let every lease expire.
	Logger *slog.Logger
	// Name shows operators who holds a lock: up to 96 bytes without control characters.
	// Empty: host, program and pid.
	Name string
	// Program replaces the name of this program in the default of Name.
	Program string
	// Supervised says that a connection from DialContext closes by itself when its server is replaced, as
	// behind a proxy that follows the leader. The client then waits for slow replies, and gives up a connection
	// only after 10 s of silence.
	Supervised bool
	// RenewInterval is the longest time between two automatic lease extensions, and so bounds how late a holder
	// learns that an operator has freed its key. 0 means a third of the lease, which is also the upper limit.
	RenewInterval time.Duration
}

// validate returns a copy with the defaults filled in.
func (cfg Config) validate() (Config, error) {
	if len(cfg.Addrs) == 0 {
		return cfg, errors.New("ticketing: Config.Addrs is empty")
	}
	addrs, err := splitAddrs(strings.Join(cfg.Addrs, ","))
	if err != nil {
		return cfg, fmt.Errorf("ticketing: Config.Addrs: %w", err)
	}
	cfg.Addrs = addrs
	switch {
	case cfg.Sessions == 0:
		cfg.Sessions = defaultSessions
	case cfg.Sessions < 0 || cfg.Sessions > maxSessions:
		return cfg, fmt.Errorf("ticketing: Config.Sessions is %d, must be 0..%d", cfg.Sessions, maxSessions)
	}
	if cfg.RenewInterval < 0 {
		return cfg, fmt.Errorf("ticketing: Config.RenewInterval is %v, must not be negative", cfg.RenewInterval)
	}
	if err := checkName(cfg.Name); err != nil {
		return cfg, fmt.Errorf("ticketing: Config.Name: %w", err)
	}
	cfg.Secret = bytes.Clone(cfg.Secret)
	if cfg.TLS != nil {
		cfg.TLS = cfg.TLS.Clone()
		cfg.TLS.DynamicRecordSizingDisabled = true // one record, one system call for a batch
	}
	return cfg, nil
}

// splitAddrs parses a comma-separated list of addresses.
func splitAddrs(list string) (all []string, err error) {
	for addr := range strings.SplitSeq(list, ",") {
		addr = strings.TrimSpace(addr)
		if err := checkAddr(addr); err != nil {
			return nil, err
		}
		if slices.Contains(all, addr) {
			return nil, fmt.Errorf("duplicate address %q", addr)
		}
		all = append(all, addr)
	}
	return slices.Clip(all), nil
}

// checkAddr accepts host:port with a numeric port.
func checkAddr(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || strings.ContainsAny(host, " \t\"'/;") {
		return fmt.Errorf("%q is not host:port", addr)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%q: port %q is not 1 to 65535", addr, port)
	}
	if host == "" {
		return fmt.Errorf("%q has no host", addr)
	}
	return nil
}
