package gateway

import (
	"testing"

	"ticketing.example/internal/test/servertest"
)

const keepRequest = `{%s,"token":"%d","lease_seconds":%d,"keep":true}`

// holdsByKey has the fields of each kind of hold, by one of its keys.
var holdsByKey = map[string]string{
	"a/one":  `"key":"a/one","limit":1`,
	"a/y":    `"keys":["a/x","a/y"]`,
	"a/pool": `"key":"a/pool","limit":2`,
	"a/read": `"key":"a/read","shared":true`,
}

// wantAllKept expects that each of holdsByKey is kept for longer than an acquire's lease.
func (c *caller) wantAllKept() {
	c.t.Helper()
	for key := range holdsByKey {
		a := c.want("ok", "inspect", `{"key":%q}`, key)
		if !a.Kept {
			c.t.Errorf("key %q: kept is false, want true", key)
		}
		if a.Holders != 1 {
			c.t.Errorf("key %q has %d holders, want 1", key, a.Holders)
		}
		if a.LeftMillis <= 250_000 {
			c.t.Errorf("key %q: left_ms is %d, want more than 250000", key, a.LeftMillis)
		}
	}
}

func TestKeptLeaseIsNotLost(t *testing.T) {
	t.Parallel()
	s, c := start(t, "KEY_GROUPS=a/")
	for _, hold := range holdsByKey {
		token := c.want("ok", "acquire", `{%s,"lease_seconds":250}`, hold).Token
		if a := c.want("ok", "extend", keepRequest, hold, token, 1); a.ValidMillis != 1000 {
			t.Errorf("keeping %s for 1 s: valid_ms is %d, want 1000", hold, a.ValidMillis)
		}
	}
	s.AwaitMetric("ticketing_keys", 0)
	s.AwaitMetric(`ticketing_group_holds_total{group="a/",result="kept"}`, float64(len(holdsByKey)))
	s.AwaitMetric(`ticketing_group_holds_total{group="a/",result="lost"}`, 0)
}

func TestKeepIsAnExtension(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	c.want("bad_request", "acquire", `{"key":"k","keep":true}`)
	token := c.want("ok", "acquire", `{"key":"k","lease_seconds":250}`).Token
	for _, step := range []struct {
		fields, code string
		kept         bool
	}{
		{`"lease_seconds":600,"keep":"10m"`, "bad_request", false},
		{`"keep":true`, "bad_request", false},
		{`"lease_seconds":3601,"keep":true`, "not_held", false},
		{`"lease_seconds":250,"keep":false`, "ok", false},
		{`"lease_seconds":600,"keep":true`, "ok", true},
		{`"lease_seconds":600,"keep":true`, "ok", true},
		{`"lease_seconds":250`, "ok", false},
	} {
		c.want(step.code, "extend", `{"key":"k","token":"%d",%s}`, token, step.fields)
		a := c.want("ok", "inspect", `{"key":"k"}`)
		if a.Holders != 1 || a.Kept != step.kept || (a.LeftMillis > 251_000) != step.kept {
			t.Errorf("after %s: %+v", step.fields, a)
		}
	}
}

func TestKeepAfterAndBeforeACrash(t *testing.T) {
	t.Parallel()
	s, c := start(t, "STATE_DIR="+t.TempDir())
	crash := func() {
		s.Kill()
		c.client.CloseIdleConnections()
		s = s.Restart()
	}
	tokens := map[string]uint64{}
	for _, hold := range holdsByKey {
		tokens[hold] = c.want("ok", "acquire", `{%s,"lease_seconds":250}`, hold).Token
	}
	crash()
	for hold, token := range tokens {
		c.want("ok", "extend", keepRequest, hold, token, 600)
	}
	c.wantAllKept()
	crash()
	c.wantAllKept()
}

func TestJobIsMarkedAgainByAnExtension(t *testing.T) {
	t.Parallel()
	s, c := start(t, "STATE_DIR="+t.TempDir(), "KEY_GROUPS=a/")
	for _, kind := range []string{`"limit":2`, `"slots":1`, `"shared":true`} {
		c.want("bad_request", "acquire", `{"key":"a/k","job":true,%s}`, kind)
	}
	marked := c.want("ok", "acquire", `{"key":"a/marked","job":true,"limit":1,"lease_seconds":250}`).Token
	unmarked := c.want("ok", "acquire", `{"key":"a/unmarked","job":true,"lease_seconds":250}`).Token
	s.Kill()
	c.client.CloseIdleConnections()
	s = s.Restart()
	c.want("timeout", "acquire", `{"key":"a/marked","job":true}`) // a doubt
	c.want("ok", "extend", `{"key":"a/marked","token":"%d","job":true,"limit":1,"lease_seconds":600}`, marked)
	c.want("ok", "release", `{"key":"a/marked","token":"%d"}`, marked)
	c.want("ok", "release", `{"key":"a/unmarked","token":"%d"}`, unmarked)
	s.AwaitMetric(`ticketing_group_unfinished_total{group="a/"}`, 1)
}

func TestUserKeepsThroughAFollower(t *testing.T) {
	t.Parallel()
	rules, write := accessFile(t)
	write("access.toml", "[users.a]\nsecret_file='a.secret'\nprefixes=['a/']")
	cluster := servertest.NewCluster(t, 3, rules, "AUTH_SECRET=admin", "MAX_HOLD=1h")
	for _, n := range cluster.Nodes {
		n.Start("HTTP_ADDR=" + n.Host + ":5270")
	}
	c := newCaller(t, cluster.Follower(cluster.AwaitLeader()).Host+":5270")
	c.header.Set("Authorization", "Bearer old")
	for _, hold := range holdsByKey {
		token := c.want("ok", "acquire", `{%s,"wait_seconds":50,"lease_seconds":250}`, hold).Token
		c.want("forbidden", "extend", keepRequest, `"key":"b/k"`, token, 600)
		c.want("ok", "extend", keepRequest, hold, token, 600)
	}
	c.wantAllKept()
}
