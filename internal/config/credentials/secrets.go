// Package credentials reads what a client or a server proves its identity with: secrets,
// admin tokens, and the certificates and keys of TLS.
//
// Its errors name the setting and never contain a secret. A reload reads the files again.
package credentials

import (
	"bytes"
	"errors"
	"os"
	"runtime"
	"slices"
	"strings"

	"ticketing.example/auth"
	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/config/keyfiles"
	"ticketing.example/internal/config/setting"
)

// MaxSecretFile is the size limit of a secret file in bytes. It allows hundreds of secrets, and guards
// against a wrong path.
const MaxSecretFile = 64 << 10

// Secrets loads secrets from a setting's value or from a file. Both may be unset.
type Secrets struct {
	Value               setting.Secret
	File                setting.Text
	ValueName, FileName string // the settings' names in errors
	ForServer           bool   // refuse what may let a part of a secret in: raw bytes with a newline, or a file that has lost its final one

	endedWithNewline bool // the file ended with a newline when it was last read
}

// Load returns the current secrets, or nil without an error if neither setting is given. A setting that is
// given and holds no secret is an error: it never means that no secret is needed.
func (s *Secrets) Load() (*auth.Secrets, error) {
	switch {
	case s.Value.Given && s.File.Given:
		return nil, &setting.Error{Name: s.ValueName + " and " + s.FileName, Problem: "are both given: use only one"}
	case s.Value.Given:
		return s.fromValue()
	case s.File.Given:
		return s.fromFile()
	}
	return nil, nil
}

// First returns the secret that a client uses: the value, or the first one in the file. During a rotation,
// all nodes accept the first one. Without either setting, First returns nil and no error.
func (s *Secrets) First() (auth.Secret, error) {
	secrets, err := s.Load()
	first := secrets.First()
	return first, err
}

// fromValue reads the value like a file, so that one Kubernetes Secret serves as either.
func (s *Secrets) fromValue() (*auth.Secrets, error) {
	if strings.Trim(s.Value.Value, " \t\r\n") == "" {
		return nil, &setting.Error{Name: s.ValueName, Problem: "is empty: set a secret, or leave it unset"}
	}
	secrets, err := s.parse([]byte(s.Value.Value))
	if err != nil {
		return nil, &setting.Error{Name: s.ValueName, Problem: "is invalid: " + err.Error()}
	}
	return secrets, nil
}

func (s *Secrets) fromFile() (secrets *auth.Secrets, err error) {
	data, err := readSmall(s.File.Value, MaxSecretFile)
	terminated := strings.HasSuffix(string(auth.DecodeText(data)), "\n")
	lostItsNewline := s.endedWithNewline && !terminated
	if err == nil && s.ForServer && lostItsNewline {
		err = errors.New("it no longer ends with a newline, so it may be incomplete")
	}
	if err == nil {
		secrets, err = s.parse(data)
	}
	if err != nil {
		return nil, setting.Refuse(s.FileName, s.File.Value, err.Error()+"; must be a file of secrets, one per line")
	}
	s.endedWithNewline = terminated
	return secrets, nil
}

func (s *Secrets) parse(data []byte) (*auth.Secrets, error) {
	if s.ForServer {
		return ParseForServer(data)
	}
	return auth.ParseSecrets(data)
}

// ParseForServer is [auth.ParseSecrets] for the secrets that a server is to accept.
func ParseForServer(data []byte) (*auth.Secrets, error) {
	if auth.IsSplitByChance(data) {
		return nil, errors.New("it has several lines and is not text in UTF-8, or UTF-16 with a byte order mark, so each part of it would be a secret: " +
			"make one with `head -c 24 /dev/urandom | base64`")
	}
	return auth.ParseSecrets(data)
}

// ReadableByAll reports whether every user of the machine can read the file of secrets.
func (s *Secrets) ReadableByAll() bool {
	if !s.File.Given || runtime.GOOS == "windows" { // Windows has no such modes
		return false
	}
	info, err := os.Stat(s.File.Value)
	return err == nil && info.Mode().Perm()&0o004 != 0
}

// IsLikelyComment reports whether the only line of a secret file starts with "# ". That line is the
// secret, although it is probably what was left when the secret below it was deleted.
func IsLikelyComment(path string) bool {
	text, _ := ReadText(path, MaxSecretFile) // the code that loads the file reports the error
	lines := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return strings.Trim(line, " \t\r") == "" })
	return len(lines) == 1 && strings.HasPrefix(strings.TrimLeft(lines[0], " \t"), "# ")
}

// AdminToken loads the token of ADMIN_TOKEN_FILE. Without a file it returns nil, nil.
func AdminToken(file setting.Text) (auth.Secret, error) {
	source := Secrets{File: file, FileName: "ADMIN_TOKEN_FILE (--admin-token-file)", ForServer: true}
	return source.First()
}

// ReadToken loads the read-only token of ADMIN_READ_TOKEN_FILE, which must differ from the admin token.
// Without a file it returns nil, nil.
func ReadToken(file setting.Text, admin auth.Secret) (auth.Secret, error) {
	source := Secrets{File: file, FileName: "ADMIN_READ_TOKEN_FILE (--admin-read-token-file)", ForServer: true}
	token, err := source.First()
	if token != nil && bytes.Equal(bytes.TrimSpace(token), bytes.TrimSpace(admin)) {
		return nil, setting.Refuse(source.FileName, file.Value, "the same token as in ADMIN_TOKEN_FILE; must be a token of its own")
	}
	return token, err
}

// ReadText reads a regular file with a size limit, and converts it to UTF-8 from the encodings that editors
// use.
func ReadText(path string, most int) ([]byte, error) {
	data, err := readSmall(path, most)
	return auth.DecodeText(data), err
}

// HungReadEffect is the [inflight.Access] effect of every read of this package.
const HungReadEffect = "the node uses what it has read before"

// readSmall is [keyfiles.Read], listed among the accesses in flight.
func readSmall(path string, most int) ([]byte, error) {
	defer inflight.Begin(path, HungReadEffect)()
	return keyfiles.Read(path, most)
}
