package gateway

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// accessFile returns the setting for a user a, and a function that writes a file beside it.
func accessFile(t *testing.T) (setting string, write func(name, text string)) {
	dir := t.TempDir()
	write = func(name, text string) {
		if err := os.WriteFile(dir+"/"+name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("a.secret", "old\n")
	write("access.toml", "[users.a]\nsecret_file='a.secret'\nprefixes=['a/']\nmax_connections=1\n[quotas.'a/']\nholds=2")
	return "ACCESS_FILE=" + dir + "/access.toml", write
}

func TestMemberWithoutTheRulesServesNobody(t *testing.T) {
	t.Parallel()
	rules, _ := accessFile(t)
	cluster := servertest.NewCluster(t, 3)
	odd := cluster.Nodes[0].Start("HTTP_ADDR=" + cluster.Nodes[0].Host + ":5270")
	cluster.Nodes[1].Start(rules)
	cluster.Nodes[2].Start(rules)
	cluster.Until("it is reported", func() bool {
		leader := cluster.AwaitLeader()
		return leader != odd && strings.Contains(strings.Join(leader.Status().Mismatches, ";"), "ACCESS_FILE: n1 unset")
	})
	newCaller(t, odd.Host+":5270").want("unavailable", "acquire", `{"key": "a/k", "wait_seconds": 1}`)
	odd.Kill()
	odd.Start("AUTH_SECRET=admin")
	cluster.Until("a secret is not enough", func() bool { return strings.Contains(cluster.AwaitLeader().Status().Members[0].Unfit, "ACCESS_FILE") })
}

func TestMemberRestartedWithWeakerSettings(t *testing.T) {
	t.Parallel()
	rules, _ := accessFile(t)
	for name, c := range map[string]struct{ all, odd, code string }{
		"no AUTH_SECRET": {"AUTH_SECRET=s", "", "unavailable"},
		"no ACCESS_FILE": {"AUTH_SECRET=s " + rules, "AUTH_SECRET=s", "unavailable"},
		"lower MAX_HOLD": {"AUTH_SECRET=s MAX_HOLD=2h", "AUTH_SECRET=s MAX_HOLD=1h", "ok"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := servertest.NewCluster(t, 3)
			for _, n := range cluster.Nodes {
				n.Start(strings.Fields(c.all)...)
			}
			cluster.AwaitLeader()
			odd := cluster.Nodes[0]
			odd.Kill()
			odd.Start(append(strings.Fields(c.odd), "HTTP_ADDR="+odd.Host+":5270")...)
			cluster.Until("it knows that it is unfit", func() bool { return odd.Status().Members[0].Unfit != "" })
			caller := newCaller(t, odd.Host+":5270")
			if c.odd != "" {
				caller.header.Set("Authorization", "Bearer s")
			}
			a := caller.want(c.code, "acquire", `{"key": "k", "wait_seconds": 30}`)
			if c.code != "ok" && !strings.Contains(a.Detail, name) {
				t.Errorf("the answer does not name the setting: %+v", a)
			}
		})
	}
}

// A rolling restart adds ACCESS_FILE, while a request waits on the member that gets it last.
func TestWaitingRequestNamesTheMissingSetting(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	rules, _ := accessFile(t)
	servertest.Conclusive(t, func() bool {
		cluster := servertest.NewCluster(t, 3, "AUTH_SECRET=s")
		last := cluster.Nodes[0].Start("HTTP_ADDR=" + cluster.Nodes[0].Host + ":5270")
		cluster.Nodes[1].Start(rules)
		cluster.Nodes[2].Start()
		caller := newCaller(t, last.Host+":5270")
		caller.header.Set("Authorization", "Bearer s")
		caller.want("ok", "acquire", `{"key": "k", "wait_seconds": 30, "lease_seconds": 250}`)
		cluster.Nodes[1].Kill()
		cluster.Nodes[2].Kill()
		answered, _ := caller.queue(`{"key": "k", "wait_seconds": 12}`)
		cluster.Nodes[1].Start(rules)
		cluster.Nodes[2].Start(rules)
		cluster.Until("it knows that it is unfit", func() bool { return last.Status().Members[0].Unfit != "" })
		if len(answered) > 0 {
			return false
		}
		if a := <-answered; a.Code != "unavailable" || !strings.Contains(a.Detail, "no ACCESS_FILE") {
			t.Errorf("the answer does not name the setting: %+v", a)
		}
		return true
	})
}

// A rolling restart removes the secret, from the leader last. Callers of the others need the time to try the leader,
// so a request must not wait for a tunnel, and a load balancer must know before the first one.
func TestOnlyTheLeaderHasASecret(t *testing.T) {
	t.Parallel()
	cluster := servertest.NewCluster(t, 3)
	leader, member := cluster.Nodes[0], cluster.Nodes[1]
	leader.Start("AUTH_SECRET=s")
	member.Start("HTTP_ADDR=" + member.Host + ":5270")
	cluster.Nodes[2].Start()
	caller := newCaller(t, member.Host+":5270")
	moveLeadership := func(to *servertest.Node) {
		cluster.Until("the member is fit, and follows "+to.Name, func() bool {
			servertest.Output(t, "cluster", "transfer", to.Name, "--admin-addr="+cluster.AwaitLeader().AdminAddr())
			status := member.Status()
			return status.Leader == to.Name && status.Members[0].Settings != nil && status.Members[1].Unfit == ""
		})
	}
	moveLeadership(leader)
	ready, err := http.Get(caller.url + "/readyz")
	if err != nil {
		t.Fatal(err)
	}
	ready.Body.Close()
	if ready.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("/readyz: %s", ready.Status)
	}
	if a := caller.want("unavailable", "acquire", `{"key": "k"}`); !strings.Contains(a.Detail, "no AUTH_SECRET") {
		t.Errorf("the answer does not name the setting: %+v", a)
	}
	moveLeadership(cluster.Nodes[2])
	caller.want("ok", "acquire", `{"key": "k", "wait_seconds": 30}`)
}

func TestReloadCancelsAWaitForALostPrefix(t *testing.T) {
	rules, write := accessFile(t)
	s, c := start(t, rules)
	c.header.Set("Authorization", "Bearer old")
	c.want("ok", "acquire", `{"key": "a/k", "lease_seconds": 250}`)
	waiting, _ := c.queue(`{"key": "a/k", "wait_seconds": 600}`)
	awaitWaiters(t, s, "a/k", 1)
	write("access.toml", "[users.a]\nsecret_file='a.secret'\nprefixes=['b/']")
	s.Signal(syscall.SIGHUP)
	if a := <-waiting; a.Code != "forbidden" {
		t.Errorf(`after its user lost the prefix, the waiting acquire's code is %q (%s), want "forbidden"`, a.Code, a.Detail)
	}
	awaitWaiters(t, s, "a/k", 0)
	c.want("ok", "acquire", `{"key": "b/k"}`)
}

func TestReloadCancelsTheWaitsOfARemovedSecret(t *testing.T) {
	rules, _ := accessFile(t)
	for _, more := range [][]string{nil, {rules}} {
		secrets := writeFile(t, filepath.Join(t.TempDir(), "secrets"), "leaked\nsound\n")
		s, c := start(t, append(more, "AUTH_SECRET_FILE="+secrets)...)
		c.header.Set("Authorization", "Bearer leaked")
		c.want("ok", "acquire", `{"key": "k", "lease_seconds": 250}`)
		revoked, _ := c.queue(`{"key": "k", "wait_seconds": 600}`)
		awaitWaiters(t, s, "k", 1)
		c.header.Set("Authorization", "Bearer sound")
		spared, _ := c.queue(`{"key": "k", "wait_seconds": 600}`)
		awaitWaiters(t, s, "k", 2)
		writeFile(t, secrets, "sound\n")
		s.Signal(syscall.SIGHUP)
		if a := <-revoked; a.Code != "forbidden" {
			t.Errorf(`with %q, the wait of the removed secret has the code %q (%s), want "forbidden"`, more, a.Code, a.Detail)
		}
		servertest.Run(t, 0, "keys", "free", "k", "--admin-addr="+s.Admin)
		if a := <-spared; a.Code != "ok" {
			t.Errorf("with %q, the wait of the secret that stays got %+v, want a grant", more, a)
		}
	}
}

// The server asks for the body only after it has accepted the secret.
func TestReloadRevokesAnAcquireWhoseBodyIsLate(t *testing.T) {
	rules, write := accessFile(t)
	s, c := start(t, rules)
	conn, err := net.Dial("tcp", strings.TrimPrefix(c.url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	answers := bufio.NewReader(conn)
	exchange := func(text string, status int) {
		t.Helper()
		fmt.Fprint(conn, text)
		if resp, err := http.ReadResponse(answers, nil); err != nil || resp.StatusCode != status {
			t.Fatalf("%v, %v; want %d", resp, err, status)
		}
	}
	exchange("POST /v1/acquire HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer old\r\nExpect: 100-continue\r\nContent-Length: 13\r\n\r\n", http.StatusContinue)
	write("a.secret", "new\n")
	s.Signal(syscall.SIGHUP)
	s.Logs(0, "ACCESS_FILE reloaded")
	exchange(`{"key":"a/k"}`, http.StatusForbidden)
}

func TestReloadRefusesAHalfWrittenSecretOfAUser(t *testing.T) {
	rules, write := accessFile(t)
	s, c := start(t, rules)
	write("a.secret", "n")
	s.Signal(syscall.SIGHUP)
	s.Logs(0, `msg="reload`)
	for secret, code := range map[string]string{"n": "unauthorized", "old": "ok"} {
		c.header.Set("Authorization", "Bearer "+secret)
		c.want(code, "inspect", `{"key": "a/k"}`)
	}
}

func TestUsersThroughAFollower(t *testing.T) {
	t.Parallel()
	rules, write := accessFile(t)
	cluster := servertest.NewCluster(t, 3, rules, "AUTH_SECRET=admin", "MAX_HOLD=1h")
	for _, n := range cluster.Nodes {
		n.Start("HTTP_ADDR=" + n.Host + ":5270")
	}
	leader := cluster.AwaitLeader()
	follower := cluster.Follower(leader)
	as := func(secret string) *caller {
		c := newCaller(t, follower.Host+":5270")
		c.header.Set("Authorization", "Bearer "+secret)
		return c
	}
	user, admin := as("old"), as("admin")
	const acquire = `{"key": %q, "wait_seconds": 50, "lease_seconds": 250}`
	other := admin.want("ok", "acquire", acquire, "b/k").Token
	if a := user.want("forbidden", "acquire", `{"keys": ["a/k", "b/k"]}`); !strings.Contains(a.Detail, `user a may not use the key "b/k"`) {
		t.Error(a.Detail)
	}
	user.want("forbidden", "release", `{"key": "b/k", "token": "%d"}`, other)
	user.want("forbidden", "extend", `{"key": "b/k", "token": "%d", "lease_seconds": 1}`, other)
	user.want("forbidden", "inspect", `{"key": "b/k"}`)
	held := user.want("ok", "acquire", acquire, "a/1").Token
	user.want("ok", "acquire", acquire, "a/2")
	admin.want("busy", "acquire", acquire, "a/3")

	waiting, _ := user.queue(`{"key": "a/1", "wait_seconds": 600}`)
	cluster.Until("it waits", func() bool { return cluster.AwaitLeader().Metrics().Sum("ticketing_quota_waiters") == 1 })
	user.want("busy", "acquire", acquire, "a/1")
	user.want("ok", "extend", `{"key": "a/1", "token": "%d", "lease_seconds": 250}`, held)

	write("a.secret", "admin\n")
	follower.Signal(syscall.SIGHUP)
	follower.Logs(0, "line 2: user a: duplicate secret")
	user.want("ok", "inspect", `{"key": "a/1"}`)
	write("a.secret", "new\n")
	follower.Signal(syscall.SIGHUP)
	if a := <-waiting; a.Code != "forbidden" {
		t.Errorf("the waiter with a revoked secret: %+v", a)
	}
	user.want("unauthorized", "inspect", `{"key": "a/1"}`)
	as("new").want("ok", "release", `{"key": "a/1", "token": "%d"}`, held)
}
