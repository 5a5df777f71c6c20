package loop

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
	"ticketing.example/internal/access"
	"ticketing.example/internal/quota"
)

// policyOf reads rules in which user NAME has the secret NAME and the prefix NAME/. AUTH_SECRET is "admin".
func policyOf(t testing.TB, more string, users ...string) *access.Policy {
	t.Helper()
	dir, text := t.TempDir(), ""
	for _, name := range users {
		text += fmt.Sprintf("[users.%s]\nsecret_file = '%[1]s'\nprefixes = ['%[1]s/', 'shared/']\n", name)
		os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600)
	}
	os.WriteFile(dir+"/access.toml", []byte(text+more), 0o600)
	admin, _ := auth.NewSecrets([]byte("admin"))
	p, err := (&access.File{Path: dir + "/access.toml"}).Load(admin)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func logIn(t testing.TB, srv *Server, secret string) *peer {
	t.Helper()
	p := dial(t, srv)
	if err := auth.Login(p.Conn, []byte(secret)); err != nil {
		t.Fatal(err)
	}
	return p
}

func logIn2(t testing.TB, srv *Server, secret string) *peer {
	t.Helper()
	p := logIn(t, srv, secret)
	p.extended = true
	p.do(codec.AppendHello2(codec.AppendHello(nil, idOf(p.LocalAddr().String()), ""), 0, 1), codec.OpWelcome, codec.OpWelcome)
	return p
}

func TestEveryKeyOfEveryRequestIsChecked(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Access = policyOf(t, "", "a", "b"); extending(c); servingV3(c) })
	token := logIn(t, srv, "b").token(0, 200, "b/k")
	p := logIn2(t, srv, "a")
	if string(p.last.Text) != "2=a" {
		t.Errorf("welcomed with %q", p.last.Text)
	}
	for op, frames := range map[codec.Op][][]byte{
		codec.OpAcquire: {codec.AppendAcquire(nil, token, 0, 5, "a"), acquireWith(token, 0, 1, "a/k b/k shared/k"), acquireWith(token, 0, 2, "b/k")},
		codec.OpRelease: {codec.AppendRelease(nil, token, "b/k")},
		codec.OpExtend:  {codec.AppendExtend(nil, token, 1, "b/k"), codec.AppendRenew(nil, token, 1, 1, "a/k b/k")},
		codec.OpCancel:  {codec.AppendCancel(nil, token, "hello")},
		codec.OpInspect: {codec.AppendInspect(nil, token, "b/k")},
	} {
		for _, frame := range frames {
			if p.do(frame, codec.OpRefused) != token || p.last.Request != op || p.last.Refusal != codec.RefusalDenied {
				t.Errorf("%q: %+v", frame, p.last)
			}
		}
	}
	p.do(codec.AppendCancel(nil, 0, "hello"), codec.OpCancelled)
	p.do(codec.AppendExtend(nil, 0, 0, "max-hold"), codec.OpExtended)
	p.do(codec.AppendRelease(nil, 0, "probe"), codec.OpNotHeld)
	p.do(acquireWith(1, 0, 1, "a/k shared/k"), codec.OpGranted)

	plain := logIn(t, srv, "a")
	plain.release(token, "b/k")
	plain.wantError("bad_key")
	p3, _ := login3(t, srv, "a")
	p3.do(codec.AppendV3Release(nil, 1, token, []byte("b/k")), "E 1 1")
	p3.do(codec.AppendV3Acquire(nil, 2, 0, 5, []byte("a/3 b/3")), "E 2 1")
	p3.do(codec.AppendV3Acquire(nil, 3, 0, 5, []byte("a/3")), "A 3 0")
	logIn(t, srv, "c").wantError("auth_failed")
	logIn(t, srv, "admin").do(codec.AppendRelease(nil, token, "b/k"), codec.OpReleased)
}

func TestReloadClosesRevokedConnectionsAndKeepsTheirLocks(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Access = policyOf(t, "", "a", "b") })
	a, b, admin := logIn2(t, srv, "a"), logIn2(t, srv, "b"), logIn2(t, srv, "admin")
	b.token(0, 200, "shared/k")
	if err := srv.SetAccess(policyOf(t, "max_connections = 2\n[quotas.'shared/']\nholds = 1", "a")); err != nil {
		t.Fatal(err)
	}
	b.wantEnd()
	logIn(t, srv, "b").wantError("auth_failed")
	admin.do(acquireWith(1, 0, 1, "shared/k"), codec.OpTimeout)
	a.do(acquireWith(1, 0, 1, "shared/2"), codec.OpBusy)
	logIn2(t, srv, "a")
	logIn(t, srv, "a").wantEnd()
	a.Close()
	eventually(t, "its place is free", func() bool { return srv.access.rules.Load().connections["a"].Used() == 1 })
	logIn2(t, srv, "a")
}

func TestReloadChangesThePrefixesOfOpenConnections(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Access = policyOf(t, "", "a") })
	p := logIn2(t, srv, "a")
	p.do(acquireWith(1, 0, 1, "new/k"), codec.OpRefused)
	wider := policyOf(t, "", "a")
	wider.Users[0].Prefixes = quota.NewPrefixes([]string{"a/", "new/", "shared/"})
	if err := srv.SetAccess(wider); err != nil {
		t.Fatal(err)
	}
	p.do(acquireWith(2, 0, 1, "new/k"), codec.OpGranted)
	p.do(acquireWith(3, 600, 1, "new/k"))
	wantWaiters(t, srv, 1)
	if err := srv.SetAccess(policyOf(t, "", "a")); err != nil {
		t.Fatal(err)
	}
	wantWaiters(t, srv, 0) // or it would be granted a key that it may not use
	p.wantEnd()
	logIn2(t, srv, "admin").do(acquireWith(4, 0, 1, "new/k"), codec.OpTimeout)
}

func TestOperatorsLearnOfDenialsAndFullQuotas(t *testing.T) {
	log := &logLines{}
	srv := startServer(t, func(c *Config) {
		c.Access, c.Logger = policyOf(t, "[quotas.'a/']\nholds = 0", "a"), slog.New(slog.NewTextHandler(log, nil))
	})
	p := logIn2(t, srv, "a")
	p.do(acquireWith(1, 0, 1, "a/k b/k"), codec.OpRefused)
	p.do(acquireWith(2, 0, 1, "a/k"), codec.OpBusy)
	if n := srv.Snapshot(t.Context(), 0).Denials; n != 1 || !strings.Contains(log.text(), "user=a key=b/k") {
		t.Errorf("%d denials, and the log says %s", n, log.text())
	}
	eventually(t, "the log names the quota", func() bool { return strings.Contains(log.text(), "prefix=a/ quota=holds limit=0 times=1") })
}

func TestFullQuotaRefusesOnlyAcquiresOfItsPrefix(t *testing.T) {
	srv, log := startMember(t, 3, func(c *Config) { c.Access = policyOf(t, "[quotas.'a/']\nholds = 3\nwaiters = 1", "a"); extending(c) })
	log.confirmAll()
	lead(t, srv, 1, 1, replica.Held{Key: "a/1 a/2", Token: 1, Lease: time.Hour})
	p := logIn2(t, srv, "a")
	p.do(acquireWith(1, 0, 5, "a/pool"), codec.OpGranted)
	for keys, limit := range map[string]uint16{"a/pool": 5, "a/4": 1, "a/4 shared/k": 1} {
		p.do(acquireWith(2, 600, limit, keys), codec.OpBusy)
	}
	p.do(acquireWith(3, 600, 1, "a/1"))
	p.do(acquireWith(4, 600, 1, "a/1"), codec.OpBusy)
	p.token(0, 200, "shared/k")
	p.do(codec.AppendRenew(nil, 1, 600, 1, "a/1 a/2"), codec.OpExtended)
	p.do(codec.AppendRelease(nil, 1, "a/1 a/2"), codec.OpReleased, codec.OpGranted)
	p.token(0, 200, "a/4")
	if q := srv.Quotas().All()[0]; q.Holds.Used() != 3 || q.Holds.Refused() != 3 || q.Waiters.Used() != 0 || q.Waiters.Refused() != 1 {
		t.Errorf("%+v", q)
	}
}

func TestOneUserCannotFillTheAcquiresInFlight(t *testing.T) {
	srv, log := startLeader(t, 1, func(c *Config) { c.Access = policyOf(t, "", "a", "b") })
	defer log.confirmAll()
	var greedy []*peer
	for range 20 {
		greedy = append(greedy, logIn2(t, srv, "a"))
	}
	for _, p := range greedy {
		p.do([]byte(strings.Repeat(string(codec.AppendAcquire(nil, 1, 0, 5, "a/k")), maxDue+1)))
	}
	l := srv.loops[0]
	for i := range greedy {
		eventually(t, "it has to wait", func() bool { return queryLoop(l, func() bool { return l.slots[i].session.pause != running }) })
	}
	other := logIn2(t, srv, "b")
	other.acquire(1, 0, 5, "b/k")
	eventually(t, "it is admitted", func() bool { return srv.budgets.Keys.Used() == 2 })
	log.confirmAll()
	other.want(codec.OpGranted)
	for range maxDue + 1 {
		if greedy[19].next().Op == codec.OpBusy {
			t.Fatal("the user is refused instead of slowed down")
		}
	}
}

// userDrivers returns a server with 100 users and quotas, or without, and connections of some of them.
func userDrivers(t testing.TB, withRules bool, connections int) (*Server, []*driver) {
	var users []string
	var quotas string
	for i := range 100 {
		users = append(users, fmt.Sprint("team-", 100+i))
		quotas += fmt.Sprintf("[quotas.'%s/']\nholds = 1000\n", users[i])
	}
	p := policyOf(t, quotas, users...)
	srv := startServer(t, func(c *Config) {
		if c.Loops, c.Secrets = 1, p.Secrets; withRules {
			c.Access = p
		}
	})
	var drivers []*driver
	for _, user := range users[:connections] {
		d := newDriverOn(logIn2(t, srv, user).Conn, 64)
		for i := range d.keys {
			d.keys[i] = fmt.Appendf(nil, "%s/%015d", user, i)
		}
		drivers = append(drivers, d)
	}
	return srv, drivers
}

func TestAccessRulesAllocateNothing(t *testing.T) {
	_, drivers := userDrivers(t, true, 1)
	if n := testing.AllocsPerRun(200, func() { drivers[0].pairs(t) }); n >= 16 { // a run has 64 pairs; other goroutines count too
		t.Errorf("%v allocations", n)
	}
}

// BenchmarkAccessRules loads a server with 100 users and quotas, and one without, in turns with
// 16 connections of 64 requests. The target for the time that their loops work is 1.10.
func BenchmarkAccessRules(b *testing.B) {
	plain, ofPlain := userDrivers(b, false, 16)
	ruled, ofRuled := userDrivers(b, true, 16)
	worked := func(srv *Server, drivers []*driver) float64 {
		before := srv.threads[0].busy.Load()
		for _, d := range drivers {
			d.pairs(b)
		}
		return float64(srv.threads[0].busy.Load() - before)
	}
	var ratios []float64
	for b.Loop() {
		ratios = append(ratios, worked(ruled, ofRuled)/worked(plain, ofPlain))
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "with/without")
}
