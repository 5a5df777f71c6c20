package loop

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/base/loglimit"
	"ticketing.example/internal/config/access"
	"ticketing.example/internal/config/quota"
	"ticketing.example/internal/replica"
)

// rules is one version of ACCESS_FILE, which defines the users, their secrets and key prefixes, and the
// quotas, together with the server's counters for it. It is immutable apart from those counters; a reload
// replaces it.
type rules struct {
	*access.Policy
	quotas      *quota.Table
	connections map[string]*quota.Counter // open connections by user name; they survive a reload
	tenants     map[string]*tenant        // shares of the requests in flight, by user name; they survive too
}

// accessControl is the server's state for ACCESS_FILE.
type accessControl struct {
	reloading                         sync.Mutex
	rules                             atomic.Pointer[rules] // nil without ACCESS_FILE
	denials                           atomic.Uint64
	deniedLog, surplusLog, revokedLog loglimit.Limit
}

// identity is the login that the secret of a session (a client connection) stands for.
type identity struct {
	*access.Login
	connections *quota.Counter // the user's count of connections; nil for AUTH_SECRET
	counted     bool           // this session is counted in connections
	clientID    string         // the session's key in tenantClients; empty if it is not listed
}

// newRules builds the rules for p, and carries over the counters of the current rules.
func (srv *Server) newRules(p *access.Policy) *rules {
	former := cmp.Or(srv.access.rules.Load(), &rules{})
	r := &rules{p, former.quotas.With(p.Quotas), map[string]*quota.Counter{}, map[string]*tenant{}}
	for _, u := range p.Users {
		r.connections[u.Name] = cmp.Or(former.connections[u.Name], new(quota.Counter))
		r.connections[u.Name].SetLimit(u.MaxConnections)
		r.tenants[u.Name] = former.tenantOf(u.Name, srv.cfg.Loops)
	}
	if len(p.Users) > 0 { // without users, nothing is divided, and the clients of AUTH_SECRET have no tenant
		r.tenants[""] = former.tenantOf("", srv.cfg.Loops)
	}
	p.Warn(srv.log, access.Limits{Keys: srv.cfg.MaxKeys, Waiters: srv.cfg.MaxTotalWaiters, Connections: srv.cfg.MaxConnections})
	return r
}

// tenantOf returns the tenant that a user has in r, or else a new one. The name "" stands for the clients of
// AUTH_SECRET. At the limit their acquires are refused as busy; those of users wait.
func (r *rules) tenantOf(name string, loops int) *tenant {
	if t := r.tenants[name]; t != nil {
		return t // the loops are reading it, so it must not be changed
	}
	t := newTenant(loops)
	t.refusedAtLimit = name == ""
	return t
}

// SetSecrets replaces the accepted secrets of a server without ACCESS_FILE (§8.8). It closes the connections whose
// secret is not among them; their locks stay held.
func (srv *Server) SetSecrets(secrets *auth.Secrets) error {
	if err := srv.replaceSecrets(secrets); err != nil {
		return err
	}
	return srv.onEveryLoop(func(l *loop) {
		for _, slot := range l.slots {
			if s := slot.session; s != nil {
				if c, _ := srv.connections.find(s.number); c.secret != nil && !secrets.Has(c.secret.First()) {
					l.revoke(s)
				}
			}
		}
	})
}

func (srv *Server) replaceSecrets(secrets *auth.Secrets) error {
	if (secrets == nil) != (srv.secrets.Load() == nil) {
		return errors.New("authentication cannot be switched on or off while serving")
	}
	srv.secrets.Store(secrets)
	return nil
}

// SetAccess replaces the rules and the accepted secrets of a server that was started with ACCESS_FILE. It
// closes a connection if its secret is revoked or now allows fewer keys; the locks stay held. After an
// error nothing has changed, unless the server has stopped.
func (srv *Server) SetAccess(p *access.Policy) error {
	srv.access.reloading.Lock()
	defer srv.access.reloading.Unlock()
	if srv.access.rules.Load() == nil {
		return errors.New("ACCESS_FILE cannot be switched on while serving")
	}
	if err := srv.replaceSecrets(p.Secrets); err != nil {
		return err
	}
	r := srv.newRules(p)
	srv.access.rules.Store(r)
	return srv.onEveryLoop(func(l *loop) {
		l.shard.SetQuotas(r.quotas)
		for _, slot := range l.slots {
			if s := slot.session; s != nil && s.identity != nil {
				l.rebind(s, r)
			}
		}
	})
}

// rebind updates the login of s after a reload, or closes s if it has lost access.
func (l *loop) rebind(s *session, r *rules) {
	current := r.Current(s.identity.Login)
	if current == nil || !current.User.Covers(s.user) {
		l.revoke(s)
		return
	}
	s.identity.Login, s.user = current, current.User
}

// revoke closes a session that a reload has shut out.
func (l *loop) revoke(s *session) {
	l.srv.logLimited(&l.srv.access.revokedLog, slog.LevelWarn, "closing a connection: the reload has revoked its secret or some of its prefixes", "client", s.addr.String())
	l.endSession(s, EndOperator)
}

// Quotas returns the quotas with their live counts; nil if there are none. In a cluster, only the leader
// counts.
func (srv *Server) Quotas() *quota.Table {
	return cmp.Or(srv.access.rules.Load(), &rules{}).quotas
}

// authenticate runs a step of the handshake, and binds s to the user of the accepted secret. If
// that user has too many connections and s can replace none, it closes s and returns NeedMore.
func (l *loop) authenticate(s *session, step func(*auth.Secrets) (int, auth.Verdict)) (int, auth.Verdict) {
	r := l.srv.access.rules.Load()
	if r == nil || r.Secrets == nil {
		return l.authenticatePlain(s, step)
	}
	login, n, outcome := r.Authenticate(step)
	if outcome != auth.Accepted {
		return n, outcome
	}
	l.srv.connections.setSecret(s, login.Secret())
	s.identity, s.user = &identity{Login: login}, login.User
	if s.user == nil {
		l.setTenant(s, r.tenants[""])
		return n, outcome
	}
	l.setTenant(s, r.tenants[s.user.Name])
	ok := l.takeUserConnection(s, r)
	if !ok {
		return 0, auth.NeedMore // s is closed already, and NeedMore makes the caller do nothing more
	}
	l.srv.connections.setUser(s, s.user.Name)
	return n, outcome
}

// authenticatePlain is authenticate without users. It records which of the secrets was accepted.
func (l *loop) authenticatePlain(s *session, step func(*auth.Secrets) (int, auth.Verdict)) (int, auth.Verdict) {
	secrets := l.srv.secrets.Load()
	n, outcome := step(secrets)
	if outcome != auth.Accepted || secrets == nil {
		return n, outcome
	}
	if secrets.Len() > 1 { // find the secret by repeating the step with each
		for _, one := range secrets.Split() {
			if _, v := step(one); v == auth.Accepted {
				secrets = one
				break
			}
		}
	}
	l.srv.connections.setSecret(s, secrets)
	return n, outcome
}

// usesOldSecret reports whether the secret of a connection is no longer the first of its file.
func (srv *Server) usesOldSecret(c *Connection) bool {
	secret := c.secret.First()
	return secret != nil && cmp.Or(srv.access.rules.Load(), &rules{}).IsOld(secret, srv.secrets.Load())
}

// leaveUser removes a closed session from its user's counts and index.
func (s *session) leaveUser() {
	if s.identity.clientID != "" {
		s.tenant.clients.remove(s)
	}
	if s.identity.counted {
		s.identity.connections.Add(-1)
	} else if s.surplus {
		s.tenant.clients.releaseSurplus()
	}
}

// clientOf returns the client that a hello frame names. A user's client id is hashed with the user's name, so
// that no user can state an id that reaches another's connections, waiters or locks.
func (s *session) clientOf(hello []byte) replica.Client {
	id, name, _ := codec.ParseHello(hello)
	if s.user != nil {
		var text [128]byte
		sum := sha256.Sum256(append(append(text[:0], id[:]...), s.user.Name...))
		copy(id[:], sum[:])
	}
	return replica.NewClient(id, name)
}

// concernsNoLock reports whether a request is allowed with any key, because it touches no lock: a hello, the
// query for MAX_HOLD, or a probe, which is a release of token 0 (E12.3).
func concernsNoLock(m *message) bool {
	switch m.Verb {
	case codec.VerbHello, codec.VerbHello2, codec.VerbMaxHold:
		return true
	case codec.VerbRelease:
		return m.Token == 0
	}
	return false
}

// needsAccessCheck is false for nearly every request: a single key with the last allowed prefix.
func (s *session) needsAccessCheck(m *message) bool {
	return s.user != nil && (!s.prefix.Matches(m.Keys) || m.set() != nil)
}

// checkAccess reports whether the user of s may make a request. It caches the key's prefix for the next one.
func (s *session) checkAccess(m *message) bool {
	s.prefix = s.user.Prefixes.Pattern(m.Keys)
	if s.prefix != nil && m.set() == nil {
		return true
	}
	return s.user.Denied(m.Keys) == nil || concernsNoLock(m)
}

// NoteDenial counts and logs a request for a key that its user may not use. Any goroutine may call it.
func (srv *Server) NoteDenial(user, key, client string) {
	srv.access.denials.Add(1)
	srv.logLimited(&srv.access.deniedLog, slog.LevelWarn, "permission denied: the key has none of the user's prefixes", "user", user, "key", key, "client", client)
}

// deny refuses a request for a forbidden key. It closes a session whose protocol has no
// reply for that (E12.2 in protocol-extensions.md).
func (l *loop) deny(s *session, m *message) disposition {
	if m.Verb == codec.VerbCancel && m.ID == 0 { // a reconnecting client sends this with an arbitrary key (E12.3)
		return l.answerNow(s, m, codec.StatusCancelled)
	}
	l.srv.NoteDenial(s.user.Name, string(s.user.Denied(m.Keys)), s.addr.String())
	switch {
	case s.parser.FailsPerRequest():
		return l.answerNow(s, m, codec.StatusBadKey)
	case s.channelEntry != nil: // level 2 of the protocol extensions, whose refusal repeats the verb
		m.Tag = uint8(m.Verb)
		return l.answerNow(s, m, codec.StatusDenied)
	}
	l.endSession(s, EndBadKey)
	return handled
}

// logFullQuotas logs each quota that has refused attempts, once per second, until ctx is done.
func (srv *Server) logFullQuotas(ctx context.Context) {
	if srv.access.rules.Load() == nil {
		return
	}
	logged := map[[2]string]uint64{}
	report := func(prefix, what string, c *quota.Counter) {
		refused, before := c.Refused(), logged[[2]string{prefix, what}]
		logged[[2]string{prefix, what}] = refused
		if refused > before {
			srv.log.Warn("a quota is full: acquires get busy", "prefix", prefix, "quota", what, "limit", c.Limit(), "times", refused-before)
		}
	}
	for tick := time.Tick(logInterval); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		for _, q := range srv.Quotas().All() {
			report(q.Prefix, "holds", &q.Holds)
			report(q.Prefix, "waiters", &q.Waiters)
		}
	}
}
