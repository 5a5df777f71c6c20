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
	"slices"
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
// connection rereads the source. After a server has rejected a secret, the next connection tries the next
// candidate: the variants of the current secret (see parseSecret), then the last secret that was accepted.
type secrets struct {
	source func(context.Context) ([]byte, error) // nil if the secret never changes
	name   string                                // the source's Config field, for messages

	mu       sync.Mutex
	variants []auth.Secret // empty if the client has no secret
	accepted auth.Secret   // the last secret that a server accepted
	rejects  int           // rejections since the secret changed or was accepted
	first    int           // index of the variant to try first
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
		s.variants, err = parseSecret(s.source(context.Background()))
	case len(cfg.Secret) > 0:
		s.name = "Config.Secret"
		s.variants, err = parseSecret(cfg.Secret, nil)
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
	s.variants, err = parseSecret(readSecretFile(path))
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

// parseSecret returns the one or two variants in which a server may know the secret that a source has returned.
// The first is the parsed secret. The second keeps a byte order mark, as older servers do. Without a mark, it is
// the unparsed bytes, which a server embedded in a Go program may use as they are.
//
// It takes both results of a source, and returns the source's error unchanged.
func parseSecret(given []byte, err error) ([]auth.Secret, error) {
	if err != nil {
		return nil, err
	}
	parsed, err := auth.ParseSecrets(given)
	if err != nil {
		return nil, err
	}
	first, other := parsed.First()
	if other == nil && !bytes.Equal(first, given) {
		other = bytes.Clone(given)
	}
	if other == nil {
		return []auth.Secret{first}, nil
	}
	return []auth.Secret{first, other}, nil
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
	var variants []auth.Secret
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
		if !bytes.Equal(variants[0], s.variants[0]) {
			s.first, s.rejects = 0, 0
		}
		s.variants = variants
	}()
	variants, err = parseSecret(s.source(ctx))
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
	all := s.variants
	if len(all) == 0 {
		return nil
	}
	if s.accepted != nil && s.indexLocked(s.accepted) < 0 {
		all = append(slices.Clip(all), s.accepted)
	}
	return all[(s.first+s.rejects)%len(all)]
}

func (s *secrets) indexLocked(secret auth.Secret) int {
	return slices.IndexFunc(s.variants, func(one auth.Secret) bool { return bytes.Equal(one, secret) })
}

func (s *secrets) handleAccepted(secret auth.Secret) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.accepted = secret
	s.first = max(0, s.indexLocked(secret))
	s.rejects = 0
}

func (s *secrets) handleRejected(secret auth.Secret) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if bytes.Equal(secret, s.pickLocked()) { // otherwise another rejection or a reread has already replaced it
		s.rejects++
	}
}
