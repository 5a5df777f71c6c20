package main

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/internal/config/setting"
	"ticketing.example/internal/test/servertest"
)

// The guard ends a command in time before the first lease ends, and can release each key by
// itself: with the flags of the command that it belongs to.
func TestLockJob(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
		srv.Hold("b", 4*time.Second)
		all, err := new(attemptFlags).acquireInTurn(t.Context(), cl, []string{"a", "b"}, time.Now().Add(time.Minute), nil)
		if err != nil {
			t.Fatal(err)
		}
		first := all[0].Deadline()
		if !all.earliestExpiry().Equal(first) || !(tickets{all[1], all[0]}).earliestExpiry().Equal(first) {
			t.Error("the end is not that of the first lease")
		}
		c := lockCmd{Grace: setting.Span(5 * time.Second)}
		c.Addr = "any:1"
		given := []string{"--addr=any:1"}
		for name, flag := range map[string]*setting.Text{
			"--secret-file": &c.SecretFile, "--tls-ca": &c.TLSCA, "--tls-cert": &c.TLSCert, "--tls-key": &c.TLSKey,
		} {
			*flag = setting.Text{Given: true, Value: "file"}
			given = append(given, name+"=file")
		}
		for lease, want := range map[time.Duration][2]time.Duration{
			250 * time.Second: {500 * time.Millisecond, 5 * time.Second},
			2 * time.Second:   {200 * time.Millisecond, 500 * time.Millisecond},
			1:                 {100 * time.Millisecond, 250 * time.Millisecond}, // means a second
		} {
			c.Lease.Value = setting.Seconds(lease)
			job := c.job(all, "/bin/true", []string{"true"}, nil)
			if job.KillMargin != want[0] || job.Grace != want[1] {
				t.Errorf("lease %v: SIGKILL %v before its end, SIGTERM %v before; want %v", lease, job.KillMargin, job.Grace, want)
			}
			for i, key := range []string{"a", "b"} {
				want := slices.Concat([]string{"release"}, given, []string{"--", key, fmt.Sprint(all[i].Token())})
				got := slices.Clone(job.Release[i])
				slices.Sort(got[1 : 1+len(given)])
				slices.Sort(want[1 : 1+len(given)])
				if !slices.Equal(got, want) {
					t.Errorf("released by %q, want %q", got, want)
				}
			}
		}
	})
}

// A command has all of its keys alone, under whatever order they are given.
func TestLockSeveralKeys(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "b", "--also=c", "--also=a", "--", "sh", "-c",
		`echo "$TICKETING_KEY $TICKETING_TOKEN"; echo ready; exec sleep 60`))
	r.AwaitStdout(0, "ready\n")
	for _, key := range []string{"a", "b", "c"} {
		if !s.Holds(key) {
			t.Errorf("%s is free", key)
		}
	}
	none := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "a0", "--also=b", "--wait=0s", "--", "echo", "was run"))
	if stdout, _ := none.Exits(exitTimeout); stdout != "" {
		t.Errorf("stdout %q", stdout)
	}
	r.Signal(syscall.SIGKILL) // the guard releases all of them
	for _, key := range []string{"a", "b", "c", "a0"} {
		if err := servertest.ClientCommand(s, nil, "acquire", key, "--wait=60s").Run(); err != nil {
			t.Errorf("%s: %v", key, err)
		}
	}
	var a, b, c int
	if n, err := fmt.Sscanf(r.Out.String(), "a b c %d %d %d\n", &a, &b, &c); n != 3 || a >= b || b >= c {
		t.Errorf("stdout %q: %v", r.Out.String(), err)
	}
}

// A signal ends the wait for the second key, and the first one is free at once.
func TestASignalReleasesTheFirstKey(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	servertest.StartJob(t, servertest.ClientCommand(s, nil, "acquire", "b", "--lease=250s")).Exits(exitOK)
	r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "a", "--also=b", "--wait=200s", "--", "true"))
	s.AwaitMetric("ticketing_waiters", 1)
	r.Signal(syscall.SIGTERM)
	r.Exits(exitSignal + int(syscall.SIGTERM))
	servertest.StartJob(t, servertest.ClientCommand(s, nil, "acquire", "a", "--wait=30s")).Exits(exitOK)
}
