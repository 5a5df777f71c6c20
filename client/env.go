package client

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"ticketing.example/internal/config/keyfiles"
)

// The variables of client-rules.md §4.5.
const (
	addrVariable       = "TICKETING_ADDR"
	secretVariable     = "AUTH_SECRET"
	secretFileVariable = "AUTH_SECRET_FILE"
	caVariable         = "TICKETING_TLS_CA"
	certVariable       = "TICKETING_TLS_CERT"
	keyVariable        = "TICKETING_TLS_KEY"
)

// ConfigFromEnv returns the Config that these variables describe, as they do for "ticketing ping":
//
//   - TICKETING_ADDR is the server, or the nodes of a cluster with commas between them. It has no default.
//   - AUTH_SECRET is the secret, or AUTH_SECRET_FILE is its file.
//   - TICKETING_TLS_CA is the file of the CA, and turns TLS on.
//   - TICKETING_TLS_CERT and TICKETING_TLS_KEY are the files of a client certificate.
//
// It sets Addrs, TLS, and Secret or SecretFunc. Set any other field, and pass the result to [New]. That client follows
// a rotated secret file and a renewed client certificate. An empty or invalid setting is an error that names its variable.
func ConfigFromEnv() (Config, error) {
	var cfg Config
	for _, read := range []func(*Config) error{addrsFromEnv, secretFromEnv, tlsFromEnv} {
		if err := read(&cfg); err != nil {
			return Config{}, fmt.Errorf("ticketing: %w", err)
		}
	}
	return cfg, nil
}

func addrsFromEnv(cfg *Config) (err error) {
	list := trimValue(os.Getenv(addrVariable))
	if list == "" {
		return errors.New(addrVariable + " is not set, or empty: set it to the server or the cluster that all hosts share, " +
			"as host:port,host:port,...; 127.0.0.1:5225 is only for one machine")
	}
	if cfg.Addrs, err = splitAddrs(list); err != nil {
		return fmt.Errorf("%s: %w; must be host:port, or a comma-separated list without duplicates", addrVariable, err)
	}
	return nil
}

func secretFromEnv(cfg *Config) error {
	secret, hasSecret := os.LookupEnv(secretVariable)
	file, err := fileFromEnv(secretFileVariable)
	switch {
	case err != nil:
		return err
	case hasSecret && file != nil:
		return fmt.Errorf("%s and %s are both set: use only one", secretVariable, secretFileVariable)
	case hasSecret:
		cfg.Secret = []byte(secret)
		if _, err := parseSecret(cfg.Secret, nil); err != nil {
			return fmt.Errorf("%s: %w; set a secret, or leave it unset", secretVariable, err)
		}
	case file != nil:
		cfg.SecretFunc = file.readSecret
		_, err = file.readSecret(context.Background())
	}
	return err
}

// trimValue drops white space and one pair of quotes, which some readers of environment files leave in a value.
func trimValue(text string) string {
	text = strings.TrimSpace(text)
	for _, quote := range []string{`"`, "'"} {
		if len(text) >= 2 && strings.HasPrefix(text, quote) && strings.HasSuffix(text, quote) {
			return strings.TrimSpace(text[1 : len(text)-1])
		}
	}
	return text
}

// envFile is a file that a variable names. Errors never show the path, because a secret may stand in its place.
type envFile struct{ variable, path string }

// fileFromEnv returns nil if the variable is not set.
func fileFromEnv(variable string) (*envFile, error) {
	value, given := os.LookupEnv(variable)
	if !given {
		return nil, nil
	}
	value = trimValue(value)
	if value == "" {
		return nil, fmt.Errorf("%s is empty: set it to the path of a file, or leave it unset", variable)
	}
	path, err := absolute(value)
	if err != nil {
		return nil, fmt.Errorf("%s: cannot resolve a relative path: %w", variable, err)
	}
	return &envFile{variable, path}, nil
}

// absolute is like filepath.Abs, but keeps "..", which on Unix leads elsewhere after a symbolic link.
func absolute(path string) (string, error) {
	if filepath.IsAbs(path) {
		return path, nil
	}
	if runtime.GOOS == "windows" {
		return filepath.Abs(path)
	}
	dir, err := os.Getwd()
	return dir + "/" + path, err
}

func (f *envFile) readSecret(context.Context) ([]byte, error) {
	data, err := keyfiles.Read(f.path, maxSecretFile)
	if _, err := parseSecret(data, err); err != nil {
		return nil, f.invalid(err, "a file of secrets, one per line")
	}
	return data, nil
}

func (f *envFile) readPEM() ([]byte, error) {
	data, err := keyfiles.Read(f.path, keyfiles.MaxPEM)
	if err != nil {
		return nil, f.invalid(err, "a PEM file")
	}
	return keyfiles.CleanPEM(data), nil
}

func (f *envFile) invalid(err error, allowed string) error {
	return fmt.Errorf("%s: %w; must be the path of %s", f.variable, err, allowed)
}
