package clustertest

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// An operator who asks only a follower finds the client that blocks another with `top`, `history` and `keys`, and frees
// its locks in bulk.
func TestIncidentThroughAFollower(t *testing.T) {
	t.Parallel()
	runAndRetryAfterElection(t, func(c *servertest.Cluster) (uint64, error) { return 0, inspectAndFreeThroughFollower(t, c) })
}

// inspectAndFreeThroughFollower lets a faulty client block another, and then finds and frees its locks with commands to
// a follower. It returns the first failure. A leader change can cause one, because only the leader has the waits and
// their history.
func inspectAndFreeThroughFollower(t *testing.T, c *servertest.Cluster) (err error) {
	wantExitAndOutput := func(code int, want string, args ...string) {
		if err != nil {
			return
		}
		out, got := servertest.Output(t, append(args, "--admin-addr="+c.Follower(c.AwaitLeader()).AdminAddr())...)
		if got != code || !regexp.MustCompile(want).MatchString(out) {
			err = fmt.Errorf("%v: exit code %d, want %d and %s in\n%s", args, got, code, want, out)
		}
	}
	faulty, sound, long := newNamedClient(t, "faulty", c.ClientAddrs()...), newNamedClient(t, "sound", c.ClientAddrs()...), client.Lease(250*time.Second)
	for i := range 30 {
		if _, err := faulty.Acquire(t.Context(), fmt.Sprint("b/", i), 0, long); err != nil {
			return err
		}
	}
	if _, err := faulty.AcquireSet(t.Context(), []string{"a", "b/x", "b/y"}, 0, long); err != nil {
		return err
	}
	for _, locks := range []*client.Client{faulty, sound, sound} {
		if _, err := locks.Acquire(t.Context(), "pool", 0, long, client.Limit(3)); err != nil {
			return err
		}
	}
	granted := make(chan error, 1)
	go func() {
		_, err := sound.AcquireSet(t.Context(), []string{"0", "b/7"}, 0, long, client.LongWait(time.Hour))
		granted <- err
	}()
	c.Until("it waits", func() bool { return len(granted) > 0 || c.AwaitLeader().Metrics()["ticketing_waiters"] == 1 })

	wantExitAndOutput(0, `b/7 +\S+ +0 +1\n`, "top", "--holder=sound")
	wantExitAndOutput(0, `no client waits now`, "top", "--prefix=c/")
	wantExitAndOutput(0, `holding +exclusive +faulty\n.*waiting +exclusive +sound\n`, "history", "b/7", "--at=0s")
	wantExitAndOutput(0, `in progress: 2\n`, "history", "--prefix=po", "--holder=sound")
	wantExitAndOutput(0, `events: 0\n`, "history", "--at=1h")
	wantExitAndOutput(0, `waits for: b/7`, "keys", "0")

	wantExitAndOutput(2, `must not be empty`, "keys", "free", "--prefix=", "--holder=sound", "--yes")
	wantExitAndOutput(2, `is missing`, "keys", "free", "--all", "--yes")
	wantExitAndOutput(1, `(?s)matching holds: 31.*faulty +31.*--yes`, "keys", "free", "--prefix=b/")
	wantExitAndOutput(0, `freed: 31 of 31`, "keys", "free", "--prefix=b/", "--yes")
	if err == nil {
		err = <-granted
	}
	wantExitAndOutput(0, `freed: 1 of 1`, "keys", "free", "--holder=faulty", "--yes")
	wantExitAndOutput(0, `freed: 2 of 2`, "keys", "free", "pool", "--all", "--yes")
	wantExitAndOutput(0, `held keys: 2\n`, "keys")
	return err
}

// With ADMIN_REQUIRE_TOKEN, the page and the probes stay open. Other routes and the commands need the right token.
func TestPrivateAdminPort(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, dir+"/right", "open sesame\n")
	writeFile(t, dir+"/wrong", "open barley\n")
	s := servertest.Start(t, "ADMIN_REQUIRE_TOKEN=true", "ADMIN_TOKEN_FILE="+dir+"/right")
	for path, open := range map[string]bool{
		"/": true, "/healthz": true, "/readyz": true, "/metrics": false, "/keys": false, "/debug/pprof/heap": false, "/healthz/../keys": false,
	} {
		want := http.StatusUnauthorized
		if open {
			want = http.StatusOK
		}
		if code, _ := s.Get(path); code != want {
			t.Errorf("GET %s without the token: status is %d, want %d", path, code, want)
		}
	}
	for _, command := range []string{"status", "keys", "history", "top", "resume"} {
		servertest.Run(t, 0, command, "--admin-addr="+s.Admin, "--admin-token-file="+dir+"/right")
		for want, token := range map[string][]string{"admin token": nil, "bearer token is wrong": {"--admin-token-file=" + dir + "/wrong"}} {
			if out, code := servertest.Output(t, append([]string{command, "--admin-addr=" + s.Admin}, token...)...); code == 0 || !strings.Contains(out, want) {
				t.Errorf("%s %v: exit %d: %s, want a failure with %q", command, token, code, out, want)
			}
		}
	}
}

func TestBulkFreeSparesLaterGrants(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	shown := mustAcquireByCLI(t, s.Client, "k/shown")
	mustAcquireByCLI(t, s.Client, "k/later")
	resp, err := http.Post("http://"+s.Admin+"/keys/free-matching", "application/json", strings.NewReader(fmt.Sprintf(`{"prefix": "k/", "up_to_token": "%d"}`, shown)))
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if _, held := s.Get("/keys"); strings.Contains(held, "k/shown") || !strings.Contains(held, "k/later") {
		t.Errorf("%s, and other holds are freed than were shown", resp.Status)
	}
}
