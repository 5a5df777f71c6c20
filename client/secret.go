package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"ticketing.example/auth"
)

const (
	// maxSecretFile is the largest secret file, the same as on the server.
	maxSecretFile = 64 << 10
	// secretWait is how long a connection waits for the source before it uses the last secret,
	// and rejectedSecretWait how long if a server has rejected that one.
	secretWait         = 250 * time.Millisecond
	rejectedSecretWait = time.Second
)

// secrets chooses the secret for each connection, so that it can be rotated while locks are held (§4.1). Each
// connection rereads the source. After a server has rejected a secret, the next connection tries the other of two:
// the current secret, and the last one that was accepted.
type secrets struct {
	source func(context.Context) ([]byte, error) // nil if the secret never changes
	name   string                                // the source's Config field, for messages

	mu       sync.Mutex
	current  auth.Secret   // nil if the client has no secret
	accepted auth.Secret   // the last secret that a server accepted
	rejects  int           // rejections since the secret changed or was accepted
	reading  chan struct{} // closed when the source returns; nil if no read is in flight
	warned   bool          // a warning was logged since the last read that succeeded in time
}

// init reads the first secret.
func (s *secrets) init(cfg Config) (err error) {
	switch {
	case cfg.SecretFile != "" && cfg.SecretFunc != nil, len(cfg.Secret) > 0 && (cfg.SecretFile != "" || cfg.SecretFunc != nil):
		return errors.New("ticketing: Config.Secret, SecretFile and SecretFunc exclude each other: set only one")
	case cfg.SecretFile != "":
		s.name = "Config.SecretFile"
		err = s.initFile(cfg.SecretFile)
	case cfg.SecretFunc != nil:
		s.name, s.source = "Config.SecretFunc", cfg.SecretFunc
		s.current, err = parseSecret(s.source(context.Background()))
	case len(cfg.Secret) > 0:
		s.name = "Config.Secret"
		s.current, err = parseSecret(cfg.Secret, nil)
	}
	if err != nil {
		return fmt.Errorf("ticketing: %s: %w", s.name, err)
	}
	return nil
}

func (s *secrets) initFile(path string) error {
	path, err := filepath.Abs(path) // the program may change its directory
	if err != nil {
		return err
	}
	if checkRegular(path) == nil { // a pipe can be read only once
		s.source = func(context.Context) ([]byte, error) {
			if err := checkRegular(path); err != nil {
				return nil, err
			}
			return readSecretFile(path)
		}
	}
	s.current, err = parseSecret(readSecretFile(path))
	return err
}

func checkRegular(path string) error {
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", path)
	}
	return err
}

func readSecretFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxSecretFile+1))
	if len(data) > maxSecretFile {
		return nil, fmt.Errorf("%s is larger than %d bytes", path, maxSecretFile)
	}
	return data, err
}

// parseSecret returns the first secret in what a source has returned. It takes both results of the source, and returns
// its error unchanged.
func parseSecret(given []byte, err error) (auth.Secret, error) {
	if err != nil {
		return nil, err
	}
	parsed, err := auth.ParseSecrets(given)
	if err != nil {
		return nil, err
	}
	return parsed.First(), nil
}

// refresh starts a read of the source, and waits briefly for it. A slow read goes on under clientCtx, and
// serves a later connection.
func (s *secrets) refresh(ctx, clientCtx context.Context, log *slog.Logger) {
	if s.source == nil {
		return
	}
	s.mu.Lock()
	if s.reading == nil {
		s.reading = make(chan struct{})
		go s.read(clientCtx, log, s.reading)
	}
	done, wait := s.reading, secretWait
	if s.rejects > 0 {
		wait = rejectedSecretWait
	}
	s.mu.Unlock()
	select {
	case <-done:
	case <-ctx.Done():
	case <-time.After(wait):
		s.maybeWarn(log, fmt.Errorf("no result after %v", wait))
	}
}

// read calls the source. Close does not wait for it, because the source may block or call Close.
func (s *secrets) read(ctx context.Context, log *slog.Logger, done chan struct{}) {
	begun := time.Now()
	var secret auth.Secret
	err := errors.New("it has not returned") // stays if the source calls runtime.Goexit
	defer func() {
		defer close(done)
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
		if err != nil && ctx.Err() == nil {
			s.maybeWarn(log, err)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.reading = nil
		if err != nil {
			return
		}
		s.warned = s.warned && time.Since(begun) >= secretWait
		if !bytes.Equal(secret, s.current) {
			s.rejects = 0
		}
		s.current = secret
	}()
	secret, err = parseSecret(s.source(ctx))
}

func (s *secrets) maybeWarn(log *slog.Logger, err error) {
	s.mu.Lock()
	warned := s.warned
	s.warned = true
	s.mu.Unlock()
	if !warned {
		log.Warn("ticketing: cannot read the secret; using the last one", "source", s.name, "reason", err)
	}
}

// pick returns the secret for a new connection, or nil if the client has none.
func (s *secrets) pick() auth.Secret {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pickLocked()
}

func (s *secrets) pickLocked() auth.Secret {
	if s.rejects%2 == 1 && s.accepted != nil {
		return s.accepted
	}
	return s.current
}

func (s *secrets) handleAccepted(secret auth.Secret) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.accepted = secret
	s.rejects = 0
}

func (s *secrets) handleRejected(secret auth.Secret) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if bytes.Equal(secret, s.pickLocked()) { // otherwise another rejection or a reread has already replaced it
		s.rejects++
	}
}
