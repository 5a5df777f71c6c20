package gateway

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	"ticketing.example/auth"
	"ticketing.example/internal/config/access"
)

// users enforces the secrets and ACCESS_FILE, which gives each user its secrets and the lock key prefixes that it may use. The
// gateway forwards HTTP requests over a connection that the leader trusts, so the prefixes must be checked here.
type users struct {
	secrets atomic.Pointer[auth.Secrets]  // nil without authentication; replaced under mu
	policy  atomic.Pointer[access.Policy] // nil without the file; replaced under mu

	mu       sync.Mutex
	acquires map[string]map[*request]context.CancelCauseFunc // acquires in progress, by user name; "" for those of AUTH_SECRET
}

var errRevoked = forbidden.because("a reload has revoked the secret, or its access to these keys")

// SetAccess replaces the secrets and the rules, and cancels the acquires that they no longer allow. Without
// ACCESS_FILE, p is nil. Otherwise its secrets count.
func (g *Gateway) SetAccess(secrets *auth.Secrets, p *access.Policy) {
	if p != nil {
		secrets = p.Secrets
	}
	g.users.mu.Lock()
	defer g.users.mu.Unlock()
	g.users.policy.Store(p)
	g.users.secrets.Store(secrets)
	for _, acquires := range g.users.acquires {
		for req, cancel := range acquires {
			if g.users.hasRevoked(req) {
				cancel(errRevoked)
			}
		}
	}
}

// user returns the name of the caller's user, or "" for a caller that may use all keys.
func (req *request) user() string {
	if req.login == nil {
		return ""
	}
	return req.login.User.Name
}

// hasRevoked reports whether a reload has shut out a request that was authenticated. The caller holds u.mu.
func (u *users) hasRevoked(req *request) bool {
	secrets, policy := u.secrets.Load(), u.policy.Load()
	if policy == nil {
		return secrets != req.acceptedBy && !secrets.AcceptsBearer(req.bearer)
	}
	current := policy.Bearer(req.bearer)
	return current == nil || req.deniedKey(current.User) != ""
}

func (req *request) deniedKey(u *access.User) string {
	for _, key := range req.keys {
		if !u.Allows([]byte(key)) {
			return key
		}
	}
	return ""
}

// authenticate checks the bearer token, and sets req.login if the token belongs to a user. It reports the use of
// an old secret, one that is being rotated out, to Config.OldSecret.
func (g *Gateway) authenticate(r *http.Request, req *request) bool {
	secrets, policy := g.users.secrets.Load(), g.users.policy.Load()
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	token = strings.TrimLeft(token, " \t")
	req.bearer, req.acceptedBy = token, secrets
	switch {
	case secrets == nil:
		return true
	case !strings.EqualFold(scheme, "Bearer"):
		return false
	case policy == nil: // no ACCESS_FILE; IsOld accepts a nil policy
		accepted := secrets.AcceptsBearer(token)
		if accepted && secrets.Len() > 1 && policy.IsOld([]byte(token), secrets) {
			g.noteOldSecret(r, nil)
		}
		return accepted
	}
	login := policy.Bearer(token)
	if login != nil && login.User != nil {
		req.login = login
	}
	if login != nil && policy.IsOld([]byte(token), nil) {
		g.noteOldSecret(r, login.User)
	}
	return login != nil
}

func (g *Gateway) noteOldSecret(r *http.Request, u *access.User) {
	if g.cfg.OldSecret != nil {
		g.cfg.OldSecret(cmp.Or(u, &access.User{}).Name, r.RemoteAddr)
	}
}

func (g *Gateway) authorize(r *http.Request, req *request) error {
	if req.login == nil {
		return nil
	}
	if key := req.deniedKey(req.login.User); key != "" {
		g.cfg.Denied(req.login.User.Name, key, r.RemoteAddr)
		return forbidden.because("permission denied: user %s may not use the key %q", req.login.User.Name, key)
	}
	return nil
}

// beginAcquire counts an acquire against its user's max_connections until done is called. The returned context is
// canceled if a reload revokes the caller's access. Other requests are not counted: they are short, and a
// holder must always be able to extend and release.
func (u *users) beginAcquire(ctx context.Context, req *request) (_ context.Context, done func(), err error) {
	if req.acceptedBy == nil {
		return ctx, func() {}, nil
	}
	user := req.user()
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case u.hasRevoked(req):
		return nil, nil, errRevoked
	case req.login != nil && len(u.acquires[user]) >= req.login.User.MaxConnections:
		return nil, nil, busy.because("user %s already has max_connections (%d) acquires in progress on this node", user, req.login.User.MaxConnections)
	case u.acquires[user] == nil:
		u.acquires[user] = map[*request]context.CancelCauseFunc{}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	u.acquires[user][req] = cancel
	return ctx, func() {
		cancel(nil)
		u.mu.Lock()
		defer u.mu.Unlock()
		delete(u.acquires[user], req)
	}, nil
}
