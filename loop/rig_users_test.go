package loop

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/config/access"
)

// This file has the helpers for servers with users and quotas (ACCESS_FILE).

// newPolicy returns rules in which user NAME has the secret NAME and the prefixes NAME/ and shared/. AUTH_SECRET is
// "admin". more is TOML that follows the last user's table.
func newPolicy(t testing.TB, more string, users ...string) *access.Policy {
	t.Helper()
	return newPolicyWithSecret(t, "admin", more, users...)
}

func newPolicyWithSecret(t testing.TB, authSecret, more string, users ...string) *access.Policy {
	t.Helper()
	dir, text := t.TempDir(), ""
	for _, name := range users {
		text += fmt.Sprintf("[users.%s]\nsecret_file = '%[1]s'\nprefixes = ['%[1]s/', 'shared/']\n", name)
		os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600)
	}
	os.WriteFile(dir+"/access.toml", []byte(text+more), 0o600)
	admin, _ := auth.NewSecrets([]byte(authSecret))
	p, err := (&access.File{Path: dir + "/access.toml"}).Load(admin)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// withUsersAAndB configures the users a and b. Each has a quota of 10 holds and 10 waiters, and the server has room for
// 100 of each. more is TOML for the table of a.
func withUsersAAndB(t testing.TB, more string) func(*Config) {
	return func(c *Config) {
		c.Access = newPolicy(t, more+"\n[quotas.'a/']\nholds = 10\nwaiters = 10\n[quotas.'b/']\nholds = 10\nwaiters = 10", "b", "a")
		c.MaxKeys, c.MaxTotalWaiters, c.Logger = 100, 100, nil
		allowExtensions(c)
	}
}

// logIn connects and answers the server's challenge with a secret. It sends no hello.
func logIn(t testing.TB, srv *Server, secret string) *testClient {
	t.Helper()
	p := dial(t, srv)
	if err := auth.Login(p.Conn, []byte(secret)); err != nil {
		t.Fatal(err)
	}
	return p
}

// logInLevel2 logs in and completes both hellos, with a client id that no other connection has.
func logInLevel2(t testing.TB, srv *Server, secret string) *testClient {
	t.Helper()
	p := logIn(t, srv, secret)
	p.sentHello = true
	p.exchange(codec.AppendHello2(codec.AppendHello(nil, clientID(p.LocalAddr().String()), ""), 0, 1), codec.OpWelcome, codec.OpWelcome)
	return p
}

// logInAndSendHellos logs in and sends both hellos, but does not read their replies.
func logInAndSendHellos(t testing.TB, srv *Server, secret, id string, channel, generation uint32) *testClient {
	t.Helper()
	p := logIn(t, srv, secret)
	p.sentHello = true
	p.send(codec.AppendHello2(codec.AppendHello(nil, clientID(id), ""), channel, generation))
	return p
}

// wantWelcomed checks that the server accepts both hellos, and returns p.
func (p *testClient) wantWelcomed() *testClient {
	p.t.Helper()
	p.exchange(nil, codec.OpWelcome, codec.OpWelcome)
	return p
}

// awaitNoPermitsInUse waits until no tenant holds a permit or waits for one.
func awaitNoPermitsInUse(t *testing.T, srv *Server) {
	t.Helper()
	for name, team := range srv.access.rules.Load().tenants {
		awaitTrue(t, "nothing counts against "+name, func() bool {
			a, r := &team.budgets[acquirePermit], &team.budgets[releasePermit]
			return a.used.Load()|a.waiting.Load()|r.used.Load()|r.waiting.Load() == 0
		})
	}
}
