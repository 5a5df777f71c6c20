// Package access parses ACCESS_FILE: which user a secret identifies, which keys that user may use, and the
// limits of users and key prefixes. It enforces nothing itself, and never prints a secret. Packages loop and
// server/gateway consult a Policy, which a reload replaces.
//
// Citations with § refer to docs/reference/protocol.md, and those with E to protocol-extensions.md.
package access

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/config/quota"
)

// Policy is the immutable result of loading the file once.
type Policy struct {
	Users  []*User                 // sorted by name
	Quotas map[string]quota.Limits // keyed by prefix
	// Secrets has all accepted secrets, including those of AUTH_SECRET; nil means that clients need none. It
	// only shows that a secret is required: use Authenticate or Bearer to learn what a secret allows.
	Secrets *auth.Secrets

	quotaPrefixes quota.Prefixes
	logins        []*Login
	byHash        map[[sha256.Size]byte]*Login
}

// User is the identity behind a secret. A nil User stands for AUTH_SECRET, which may use all keys.
type User struct {
	Name           string
	MaxConnections int // per node; quota.Unlimited if the file has none
	Prefixes       quota.Prefixes
}

// UserHello is a reserved client ID. The HTTP gateway sends all users' requests over one connection, and a
// hello frame with this ID names the user of the requests that follow (E12.6).
var UserHello = [codec.ClientIDSize]byte([]byte("ticketing/user/1"))

// Login is one accepted secret.
type Login struct {
	User   *User
	secret *auth.Secrets
	hash   [sha256.Size]byte
}

// Secret returns the login's one secret.
func (l *Login) Secret() *auth.Secrets { return l.secret }

// hashOf hashes a secret without a byte order mark or surrounding blanks, which an HTTP header cannot carry.
func hashOf(secret []byte) [sha256.Size]byte {
	return sha256.Sum256(bytes.Trim(bytes.TrimPrefix(secret, []byte("\ufeff")), " \t"))
}

// Authenticate runs a handshake step against every secret, even after a match, and returns the login that
// step accepts. used is the number of input bytes consumed. Policy.Secrets must not be nil.
func (p *Policy) Authenticate(step func(*auth.Secrets) (int, auth.Verdict)) (login *Login, used int, outcome auth.Verdict) {
	outcome = auth.Denied
	for _, l := range p.logins {
		switch n, v := step(l.secret); v {
		case auth.Accepted:
			login = l
			used = n
			outcome = v
		case auth.NeedMore, auth.TooLong:
			return nil, 0, v
		}
	}
	return login, used, outcome
}

// Bearer returns the login for an HTTP bearer token, or nil.
func (p *Policy) Bearer(token string) *Login { return p.byHash[hashOf([]byte(token))] }

// Current returns this policy's login for a login of an earlier policy, or nil if its secret was revoked.
func (p *Policy) Current(former *Login) *Login { return p.byHash[former.hash] }

// Denied returns the first key that the user may not use, or nil. keys is one key, or a space-separated set.
func (u *User) Denied(keys []byte) []byte {
	for u != nil && len(keys) > 0 {
		key, rest := codec.CutKey(keys)
		if !u.Allows(key) {
			return key
		}
		keys = rest
	}
	return nil
}

// Allows reports whether the user may use one key.
func (u *User) Allows(key []byte) bool { return u == nil || u.Prefixes.Find(key) >= 0 }

// Covers reports whether u is the same user as former, and may use all keys that former may.
func (u *User) Covers(former *User) bool {
	if u == nil || former == nil {
		return u == former
	}
	return u.Name == former.Name && !slices.ContainsFunc(former.Prefixes.All(), func(p string) bool { return !u.Allows([]byte(p)) })
}

// Digest is equal for policies with the same users and limits, however their files are
// written. No secret goes into it.
func (p *Policy) Digest() string {
	sum := sha256.New()
	for _, u := range p.Users {
		fmt.Fprintf(sum, "%s %d %q\n", u.Name, u.MaxConnections, u.Prefixes.All())
	}
	fmt.Fprint(sum, p.Quotas)
	return fmt.Sprintf("%.6x", sum.Sum(nil))
}

// Fingerprint extends auth.Secrets.Fingerprint to cover which user each secret belongs to.
func (p *Policy) Fingerprint() auth.Secret {
	if len(p.Users) == 0 {
		return p.Secrets.Fingerprint()
	}
	var lines []string
	for _, l := range p.logins {
		if l.User != nil {
			lines = append(lines, fmt.Sprintf("%x %s", l.hash, l.User.Name))
		}
	}
	slices.Sort(lines)
	sum := sha256.Sum256(append(p.Secrets.Fingerprint(), strings.Join(slices.Compact(lines), "\n")...))
	return sum[:]
}
