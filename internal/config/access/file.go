package access

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"ticketing.example/auth"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/quota"
	"ticketing.example/internal/config/setting"
)

const (
	maxFileBytes = 1 << 20

	// maxSecrets bounds the time of a handshake, which tries every secret on an event loop.
	maxSecrets = 256

	// maxTOMLKeys is how many TOML keys a valid file can have: 3 per field (users.NAME.FIELD), with 3 fields per user
	// and 2 per quota.
	maxTOMLKeys = 3 * (3*maxSecrets + 2*quota.MaxPrefixes)
)

var userName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// File loads ACCESS_FILE, a TOML file of users and quotas, and keeps state between reloads.
type File struct {
	Path        string
	secrets     map[string]*credentials.Secrets // keyed by path; kept so that a reload detects a half-written file
	secretFiles []string
}

// SecretFiles returns the secret_file paths of the last Load, as written in the file.
func (f *File) SecretFiles() []string { return f.secretFiles }

// Load reads the file and its secret files. admin are the secrets of AUTH_SECRET, or nil.
func (f *File) Load(admin *auth.Secrets) (*Policy, error) {
	f.secretFiles = nil
	p, err := f.load(admin)
	if err != nil {
		return nil, setting.Refuse("ACCESS_FILE (--access-file)", f.Path, err.Error())
	}
	return p, nil
}

func (f *File) load(admin *auth.Secrets) (*Policy, error) {
	text, err := credentials.ReadText(f.Path, maxFileBytes)
	if err != nil {
		return nil, err
	}
	if err := checkKeyCount(text); err != nil {
		return nil, err
	}
	root := table{text: text}
	if err := toml.NewDecoder(bytes.NewReader(text)).Decode(&root.fields); err != nil {
		if at, ok := errors.AsType[*toml.DecodeError](err); ok {
			line, _ := at.Position()
			return nil, fmt.Errorf("line %d: %w", line, err)
		}
		return nil, err
	}
	p := &Policy{Quotas: map[string]quota.Limits{}, byHash: map[[sha256.Size]byte]*Login{}}
	// All steps run, and the first error is reported. AUTH_SECRET comes before the users, so that a duplicate secret
	// is reported on a user's line.
	if err := cmp.Or(
		root.checkFields("users", "quotas"),
		p.addLogins(nil, admin),
		root.each("users", func(name string, t table) error { return f.addUser(p, name, t) }),
		root.each("quotas", p.addQuota),
	); err != nil {
		return nil, err
	}
	if len(p.Users)+len(p.Quotas) == 0 { // an editor may have truncated the file to rewrite it
		return nil, errors.New(`it is empty: must have a table [users.NAME] or [quotas."PREFIX"]`)
	}
	p.quotaPrefixes = quota.NewPrefixes(slices.Collect(maps.Keys(p.Quotas)))
	var all [][]byte
	for _, l := range p.logins {
		secret := l.secret.First()
		all = append(all, secret)
	}
	if len(all) > 0 {
		p.Secrets, err = auth.NewSecrets(all...)
	}
	return p, err
}

func (f *File) addUser(p *Policy, name string, t table) error {
	if !userName.MatchString(name) {
		return t.errorf("", "the user name %q must be 1 to 64 letters, digits and . _ -", name)
	}
	unknown := t.checkFields("secret_file", "prefixes", "max_connections")
	prefixes, badPrefixes := t.prefixes()
	connections, badLimit := t.limit("max_connections", 1)
	if err := cmp.Or(unknown, badPrefixes, badLimit); err != nil {
		return err
	}
	u := &User{Name: name, MaxConnections: connections, Prefixes: quota.NewPrefixes(prefixes)}
	p.Users = append(p.Users, u)
	path, _ := t.fields["secret_file"].(string)
	if path == "" {
		return t.errorf("secret_file", "user %s needs a secret_file: the path of a file, in quotes", name)
	}
	f.secretFiles = append(f.secretFiles, path)
	secrets, err := f.readSecrets(path)
	if err == nil {
		err = p.addLogins(u, secrets)
	}
	if err != nil {
		return t.errorf("secret_file", "user %s: %v", name, err)
	}
	return nil
}

func (f *File) readSecrets(path string) (*auth.Secrets, error) {
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(f.Path), path)
	}
	if f.secrets == nil {
		f.secrets = map[string]*credentials.Secrets{}
	}
	if f.secrets[path] == nil {
		f.secrets[path] = &credentials.Secrets{File: setting.Text{Given: true, Value: path}, FileName: "secret_file", ForServer: true}
	}
	return f.secrets[path].Load()
}

// addLogins adds a Login for each secret. u is nil for AUTH_SECRET.
func (p *Policy) addLogins(u *User, secrets *auth.Secrets) error {
	for _, one := range secrets.Split() {
		secret := one.First()
		l := &Login{User: u, secret: one, hash: hashOf(secret)}
		switch other := p.byHash[l.hash]; {
		case len(p.logins) == maxSecrets:
			return fmt.Errorf("more than %d secrets in all, those of AUTH_SECRET included", maxSecrets)
		case other == nil || other.User == u:
		case other.User == nil:
			return errors.New("duplicate secret: AUTH_SECRET has it too, and each secret must identify one user")
		default:
			return fmt.Errorf("duplicate secret: user %s has it too, and each secret must identify one user", other.User.Name)
		}
		p.logins = append(p.logins, l)
		p.byHash[l.hash] = l
	}
	return nil
}

func (p *Policy) addQuota(prefix string, t table) error {
	holds, badHolds := t.limit("holds", 0)
	waiters, badWaiters := t.limit("waiters", 0)
	if err := cmp.Or(t.checkFields("holds", "waiters"), t.checkPrefix("", prefix), badHolds, badWaiters); err != nil {
		return err
	}
	if len(p.Quotas) == quota.MaxPrefixes {
		return t.errorf("", "more than %d quotas", quota.MaxPrefixes)
	}
	for shorter := range p.Quotas { // quotas are added in ascending order, so a prefix comes before its extensions
		if strings.HasPrefix(prefix, shorter) {
			return t.errorf("", "overlapping quotas: %q begins with %q, and a key must have only one quota", prefix, shorter)
		}
	}
	p.Quotas[prefix] = quota.Limits{Holds: holds, Waiters: waiters}
	return nil
}
