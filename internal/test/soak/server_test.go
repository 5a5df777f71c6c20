package soak

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/servertest"
)

// server is the process under load.
type server struct {
	*servertest.Server
	dir        string          // holds the files of the server and its clients
	authority  *authority      // nil: no TLS
	ctx        context.Context // done when the load ends
	loaded     atomic.Bool     // the verified load has its connections
	shortages  atomic.Int64    // how often file descriptors have run out
	shortUntil atomic.Int64    // when there were descriptors again, UnixNano
}

// file is the path of one of the server's files, or of its clients'.
func (s *server) file(name string) string { return filepath.Join(s.dir, name) }

// start starts a server with two loops.
func start(t *testing.T, connections int, encrypted bool) *server {
	t.Helper()
	s := &server{dir: t.TempDir()}
	err := os.WriteFile(s.file("client"), []byte(secret+"\n"), 0o600)
	if err == nil && encrypted {
		if s.authority, err = newAuthority(); err == nil {
			err = s.authority.write(s.file("authority"))
		}
	}
	if err == nil {
		err = s.writeSecrets(0)
	}
	if err != nil {
		t.Fatal(err)
	}
	settings := []string{"LOOPS=2", servertest.MoveLoops, fmt.Sprint("MAX_CONNECTIONS=", connections), "AUTH_SECRET_FILE=" + s.file("secrets")}
	if encrypted {
		settings = append(settings, "TLS_CERT_FILE="+s.file("cert"), "TLS_KEY_FILE="+s.file("key"))
	}
	s.Server = servertest.Start(t, settings...)
	return s
}

// secret is accepted always; beside it stands another one each time.
const secret = "soak-secret"

// rotate has the server read new secrets and certificates.
func (s *server) rotate(n int) error {
	return errors.Join(s.writeSecrets(n), s.Process.Signal(syscall.SIGHUP))
}

// writeSecrets writes the files of secrets and certificates; of either every
// fifth does not load.
func (s *server) writeSecrets(n int) error {
	text := fmt.Sprintf("%s\n%s\n", secretOf(n), secret)
	if n%5 == badSecrets {
		text = ""
	}
	err := os.WriteFile(s.file("secrets"), []byte(text), 0o600)
	if s.authority != nil {
		err = errors.Join(err, s.authority.issue(n+1, s.file("cert"), s.file("key"), n%5 == badCertificates))
	}
	return err
}

// The turns of five whose files do not load.
const (
	badCertificates = 2
	badSecrets      = 4
)

func secretOf(n int) string { return fmt.Sprint("turn-", n) }

// rotated waits until what rotate n has written is what clients meet.
func (s *server) rotated(n int) error {
	for end := time.Now().Add(waitTimeout); ; pause(context.Background(), 10*time.Millisecond) {
		err := s.meets(n)
		if err == nil || time.Now().After(end) {
			return err
		}
	}
}

func (s *server) meets(n int) error {
	with := secretOf(n)
	if n%5 == badSecrets {
		with = secret
	}
	c, err := s.loginWith(dialer, with)
	if err != nil {
		return err
	}
	defer c.Close()
	if tc, ok := c.Conn.(*tls.Conn); ok && n%5 != badCertificates {
		if serial := tc.ConnectionState().PeerCertificates[0].SerialNumber.Int64(); serial != int64(n+1) {
			return fmt.Errorf("after rotation %d the certificate is that of %d", n, serial-1)
		}
	}
	return c.asks()
}

// shortSince returns what says whether descriptors have been missing since then, or
// just before. Then a connection may not be taken in, and if more clients half-close
// at once than the server has a reserve for, some lose their answers.
func (s *server) shortSince() func() bool {
	before, n := time.Now().UnixNano() < s.shortUntil.Load(), s.shortages.Load()
	return func() bool { return before || n != s.shortages.Load() }
}

// starve takes the file descriptors away for a while: the limit is that of the
// lowest number which is free.
func (s *server) starve(ctx context.Context, spare uint64, d time.Duration) error {
	pid := s.Pid()
	var old unix.Rlimit
	if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &old); err != nil {
		return err
	}
	low := spare
	for {
		if _, err := os.Lstat(fmt.Sprintf("/proc/%d/fd/%d", pid, low-spare)); err != nil {
			break
		}
		low++
	}
	s.shortUntil.Store(math.MaxInt64)
	s.shortages.Add(1)
	if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: min(low, old.Max), Max: old.Max}, nil); err != nil {
		return err
	}
	pause(ctx, d)
	defer func() { s.shortUntil.Store(time.Now().Add(time.Second).UnixNano()) }()
	return unix.Prlimit(pid, unix.RLIMIT_NOFILE, &old, nil)
}

// pause waits, and returns false when the soak is over.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
