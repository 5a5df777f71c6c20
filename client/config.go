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
type Config struct {
	// Addrs are the servers, each host:port; at least one. Of several (a
	// cluster) the client uses the one that leads.
	Addrs []string
	// Secret is the server's secret (protocol §8), or the contents of its secret file.
	// Empty: the server has none.
	Secret []byte
	// SecretFile is the path of a secret file, instead of Secret. New reads it, and each connection
	// reads it again, so the secret can be rotated while locks are held. If a later read fails or finds
	// no secret, the client uses the last one and logs a warning. A pipe is read only once.
	SecretFile string
	// SecretFunc is like SecretFile, for a secret that is kept elsewhere. It returns what Secret would be.
	// New calls it first; later calls run on a goroutine of their own, one at a time. A slow call serves
	// a later connection. Close cancels the context, and does not wait for the call.
	SecretFunc func(ctx context.Context) ([]byte, error)
	// TLS wraps the connections. Nil: plaintext. An empty ServerName is filled
	// in from the address.
	TLS *tls.Config
	// Sessions is the most pipelined connections to an address; the second and further
	// ones are opened when calls overlap. 0 means 2, the second only beyond 256 calls at once.
	Sessions int
	// DialContext opens a connection. Nil: a net.Dialer that finds a dead peer
	// within half a minute. It must return when its context is done. The
	// connection's Close must end a blocked Read and Write, and its Write must
	// report how many bytes it has passed on, as package io demands: whether an
	// attempt was sent is decided by that number.
	DialContext func(ctx context.Context, network, addr string) (net.Conn, error)
	// Logger gets a line for sessions that open and end, for steering, and for what a
	// server does wrong. Nil: silent.
	Logger *slog.Logger
	// Name shows operators who holds a lock: up to 96 bytes without control characters.
	// Empty: host, program and pid. With a name, acquires need protocol extensions.
	Name string
	// Program replaces the name of this program in the default of Name.
	Program string
	// Supervised says that a connection from DialContext closes by itself when its server is
	// replaced, as behind a proxy that follows the leader. Then a slow answer is waited for: only a
	// connection that is silent for 10 s is given up.
	Supervised bool
	// RenewInterval is the most time between two automatic extensions, and so how late a holder learns
	// that an operator has freed its key. 0 means a third of the lease, which is also the upper limit.
	RenewInterval time.Duration
}

// validate returns a copy with the defaults filled in.
func (cfg Config) validate() (Config, error) {
	if len(cfg.Addrs) == 0 {
		return cfg, errors.New("ticketing: Config.Addrs is empty")
	}
	cfg.Addrs = strings.Split(strings.Join(cfg.Addrs, ","), ",")
	for i, addr := range cfg.Addrs {
		addr = strings.TrimSpace(addr)
		cfg.Addrs[i] = addr
		if err := checkAddr(addr); err != nil {
			return cfg, fmt.Errorf("ticketing: Config.Addrs: %w", err)
		}
		if slices.Contains(cfg.Addrs[:i], addr) {
			return cfg, fmt.Errorf("ticketing: Config.Addrs: duplicate address %q", addr)
		}
	}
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
