package admin

import (
	"regexp"
	"testing"
	"time"

	"ticketing.example/internal/config/quota"
	"ticketing.example/loop"
)

// sharedSource is a server with a full quota, on which a set of a user has reserved a key.
type sharedSource struct{ *fakeSource }

func newShared() sharedSource {
	quotas := (*quota.Table)(nil).With(map[string]quota.Limits{"billing/": {Holds: 2, Waiters: quota.Unlimited}})
	q := quotas.All()[0]
	for range 5 {
		q.Holds.Take()
	}
	q.Waiters.Take()
	source := newFake()
	source.snap = func(queues int) loop.Snapshot {
		snap := busySnapshot(queues)
		snap.Quotas = quotas
		return snap
	}
	source.locks = []loop.Lock{
		{Key: []byte("billing/a"), Connection: 1, User: "billing", Granted: time.Now(), Set: []string{"billing/a", "billing/b"}, Reserved: true},
		{Key: []byte("billing/b"), Connection: 3, Granted: time.Now(), Token: 7},
	}
	return sharedSource{source}
}

func (s sharedSource) Connection(number uint32) (loop.Connection, bool) {
	c, known := s.fakeSource.Connection(number)
	c.User = "billing"
	return c, known
}

func TestQuotaMetrics(t *testing.T) {
	samples, _ := scrape(t, newServer(t, newShared()))
	for name, want := range map[string]float64{
		"ticketing_quota_holds{prefix=billing/}":                         2,
		"ticketing_quota_waiters{prefix=billing/}":                       1,
		"ticketing_quota_limit{prefix=billing/,resource=holds}":          2,
		"ticketing_quota_limit{prefix=billing/,resource=waiters}":        0,
		"ticketing_quota_refusals_total{prefix=billing/,resource=holds}": 3,
	} {
		if samples[name] != want {
			t.Errorf("%s is %v, want %v", name, samples[name], want)
		}
	}
}

func TestPrivatePageOfTeamsInABrowser(t *testing.T) {
	s := newServer(t, newShared())
	s.token, s.tokenForReads = []byte("sésame"), true
	// The script signs in and reloads. Then it searches, and notes where else the token could be.
	const signIn = `
	  const byId = (id) => document.getElementById(id);
	  if (!window.name) {
	    await shown("#login:not([hidden])");
	    byId("login-token").value = "sésame";
	    document.querySelector("#login button").click();
	    await shown("#logout:not([hidden])");
	    window.name = "reloaded";
	    return location.reload();
	  }
	  byId("search").value = "REPORTS at 10.0.0.7:1";
	  byId("search").dispatchEvent(new Event("input"));
	  document.body.dataset.elsewhere = window.name + localStorage.length + document.cookie;`
	dom := browse(t, serveWithScript(t, s, signIn)+"/#billing/a", "--dump-dom")
	for _, pattern := range []string{
		`<form id="login" class="tools" hidden`,
		`>a quota is full, so acquires get busy \(holds of billing/\)`,
		`Reserved by reports at [^,]*, which waits for billing/b,`,
		`<p id="one-user">User <span class="badge">billing</span>`,
		`data-label="user"><span class="badge">billing</span></td><td class="soft" data-label="by">reports`,
		`<ul id="quotas" class="limits"><li data-gauge="holds of billing/" class="closed">`,
		`id="keys-about">1 of 2<`,
		`data-elsewhere="reloaded0"`,
	} {
		if !regexp.MustCompile(pattern).MatchString(dom) {
			t.Errorf("the page lacks %s", pattern)
		}
	}
}
