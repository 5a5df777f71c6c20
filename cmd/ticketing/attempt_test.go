package main

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// A server that restarts or is full does not end the wait for a key.
func TestLockWaitsOverARestart(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	if err := servertest.ClientCommand(s, nil, "acquire", "k", "--lease=250s").Run(); err != nil {
		t.Fatal(err)
	}
	r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--wait=100s", "--", "echo", "was run"))
	s.AwaitMetric("ticketing_waiters", 1)
	connected := len(r.Err.String()) // a busy server may have kept it waiting for a connection before
	s.Signal(syscall.SIGKILL)
	s.Exits(-1)
	r.Err.Await(connected, s.Client) // lock reports the address that it tries
	start(t, nil, "--listen-addr="+s.Client, "--admin-addr="+s.Admin)
	stdout, _ := r.Exits(0)
	if stderr := r.Err.String()[connected:]; stdout != "was run\n" || strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, "; trying until ") {
		t.Errorf("stdout %q, stderr %q", stdout, stderr)
	}
}

func TestLockWaitsForAFullServer(t *testing.T) {
	t.Parallel()
	s := start(t, nil, "--max-keys=1")
	holder := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--", "sh", "-c",
		`trap "exit 0" USR1; echo ready; while :; do sleep 0.01; done`))
	holder.AwaitStdout(0, "ready\n")
	r := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "other", "--wait=100s", "--", "echo", "was run"))
	for {
		if _, body := s.Get("/metrics"); !strings.Contains(body, `ticketing_acquires_total{result="busy"} 0`) {
			break // the server has refused the acquire
		}
	}
	holder.Signal(syscall.SIGUSR1)
	holder.Exits(0)
	if stdout, stderr := r.Exits(0); stdout != "was run\n" || stderr != "" {
		t.Errorf("stdout %q, stderr %q", stdout, stderr)
	}
	if err := servertest.ClientCommand(s, nil, "acquire", "held").Run(); err != nil {
		t.Fatal(err)
	}
	fails := servertest.ClientCommand(s, nil, "lock", "other", "--wait=0s", "--", "echo", "was run")
	if fails.Run(); fails.ProcessState.ExitCode() != exitBusy {
		t.Errorf("exit code %d, want %d", fails.ProcessState.ExitCode(), exitBusy)
	}
}

// inVirtualTime gives f a scripted server and a client of it.
func inVirtualTime(t *testing.T, f func(t *testing.T, srv *scripted.Server, cl *client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		srv := scripted.New()
		defer srv.Close()
		cl, err := client.New(client.Config{Addrs: []string{"any:1"}, DialContext: srv.DialContext})
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		f(t, srv, cl)
	})
}

// ask has a client ask a scripted server for keys, in virtual time.
func ask(t *testing.T, wait, lease time.Duration, keys []string, f func(srv *scripted.Server, ask func() (tickets, error))) {
	inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
		var flags attemptFlags
		flags.setDefaults(wait, lease)
		f(srv, func() (tickets, error) {
			return flags.acquireWithRetries(t.Context(), new(process), cl, keys, nil)
		})
	})
}

// A server that is full is asked once or twice a second.
func TestAFullServerIsSpared(t *testing.T) {
	ask(t, 100*time.Second, 30*time.Second, []string{"k"}, func(srv *scripted.Server, ask func() (tickets, error)) {
		srv.Otherwise(scripted.Busy())
		if _, err := ask(); !errors.Is(err, client.ErrBusy) {
			t.Errorf("the acquire returned %v, want ErrBusy", err)
		}
		if n := len(srv.Frames()); n < 100 || n > 210 {
			t.Errorf("it was asked %d times in 100 s", n)
		}
	})
}

// The lease of the first key goes on while another key is waited for. The command has time then.
func TestLockExtendsWhileItWaits(t *testing.T) {
	for _, most := range []time.Duration{0, time.Hour} {
		ask(t, 60*time.Second, 10*time.Second, []string{"a", "b"}, func(srv *scripted.Server, ask func() (tickets, error)) {
			srv.MaxHold(most)
			srv.Hold("b", 8*time.Second)
			all, err := ask()
			if err != nil {
				t.Fatal(err)
			}
			if left := time.Until(all.earliestExpiry()); most > 0 && left < 5*time.Second {
				t.Errorf("the first lease ends after %v", left)
			}
		})
	}
}

// The secret is not in the environment of the command.
func TestLockKeepsTheSecret(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"AUTH_SECRET=hunter2"})
	out, err := servertest.ClientCommand(s, []string{"AUTH_SECRET=hunter2"}, "lock", "k", "--", "env").Output()
	if err != nil {
		t.Errorf("lock has failed: %v", err)
	}
	if strings.Contains(string(out), "hunter2") {
		t.Errorf("CMD's environment is %q, want it without the secret", out)
	}
}

// A lock that was stopped while its lease began and ended does not run its
// command: another client has the key by then.
func TestLockStoppedWhileItWaits(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	acquire := func(flags ...string) string {
		t.Helper()
		token, err := servertest.ClientCommand(s, nil, append([]string{"acquire", "k", "--wait=100s"}, flags...)...).Output()
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(string(token))
	}
	first := acquire("--lease=250s")
	lock := servertest.ClientCommand(s, nil, "lock", "k", "--lease=7s", "--grace=0s", "--wait=100s", "--", "echo", "was run")
	lock.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // the test's group would get SIGHUP if it were orphaned with a stopped member
	r := servertest.StartJob(t, lock)
	s.AwaitMetric("ticketing_waiters", 1)
	r.Signal(syscall.SIGSTOP)
	servertest.Release(t, s, nil, "k", first)
	second := acquire("--lease=250s") // after the 7 s
	r.Signal(syscall.SIGCONT)
	s.AwaitMetric("ticketing_waiters", 1) // the resumed client acquires again
	if out := r.Out.String(); out != "" {
		t.Errorf("stdout %q while another client has the key", out)
	}
	servertest.Release(t, s, nil, "k", second)
	if stdout, _ := r.Exits(0); stdout != "was run\n" {
		t.Errorf("stdout %q", stdout)
	}
}

// A signal for a whole group of locks, some of which wait and some of which are
// just granted, leaves no key locked.
func TestSignalledGroupLeavesNoKeyLocked(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s := start(t, nil)
	for round := range 10 {
		key := fmt.Sprint("k", round)
		token, err := servertest.ClientCommand(s, nil, "acquire", key, "--lease=250s").Output()
		if err != nil {
			t.Fatal(err)
		}
		var group []*servertest.Job
		for range 8 {
			cmd := servertest.ClientCommand(s, nil, "lock", key, "--lease=250s", "--wait=100s", "--", "true")
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			if len(group) > 0 {
				cmd.SysProcAttr.Pgid = group[0].Cmd.Process.Pid
			}
			group = append(group, servertest.StartJob(t, cmd))
		}
		s.AwaitMetric("ticketing_waiters", 8)
		servertest.Release(t, s, nil, key, string(token))
		time.Sleep(time.Duration(round) * 10 * time.Millisecond) // the clients get the key one after another
		signalled := time.Now()
		syscall.Kill(-group[0].Cmd.Process.Pid, syscall.SIGTERM) // fails if all have exited
		for _, r := range group {
			<-r.Ended
		}
		// A command that ends waits for a grant on its way, for a second at most. If that was too
		// short for this machine, the key may stay locked.
		if time.Since(signalled) < time.Second && s.Holds(key) {
			t.Fatalf("round %d: the key is locked", round)
		}
	}
}

// A signal ends the waiting for the answer to a release.
func TestASignalEndsARelease(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := scripted.New()
	defer srv.Close()
	defer l.Close()
	srv.Otherwise(scripted.Silent())
	go srv.Serve(l)
	const signalled = exitSignal + int(syscall.SIGINT)
	for status := 0; status != signalled; {
		r := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + l.Addr().String()}, "release", "k", "7"))
		asked := len(srv.Frames())
		servertest.Until(func() bool { return len(srv.Frames()) > asked || r.Cmd.Process.Signal(syscall.Signal(0)) != nil })
		_ = r.Cmd.Process.Signal(syscall.SIGINT)
		<-r.Ended
		status = r.Cmd.ProcessState.ExitCode()
		if status != signalled && status != exitIndeterminate && status != exitNoSession { // 5 s were over before the signal
			t.Fatalf("exit code %d, want %d", status, signalled)
		}
	}
}

// When the port belongs to another program, the wait says so.
func TestLockSaysThatThePortIsAnothers(t *testing.T) {
	t.Parallel()
	for greeting, want := range map[string]string{
		"":                "the server sends no greeting",
		"SSH-2.0-OpenSSH": "SSH-2.0-OpenSSH",
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				defer conn.Close() // at the end: the collector would close it while the client waits
				if greeting != "" {
					conn.Write([]byte(greeting + "\r\n"))
				}
			}
		}()
		r := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + l.Addr().String()}, "lock", "k", "--wait=15s", "--", "echo", "was run"))
		stdout, stderr := r.Exits(exitNoSession)
		if stdout != "" || !strings.Contains(stderr, want) || !strings.Contains(stderr, l.Addr().String()) {
			t.Errorf("stdout %q, stderr %q, want %q", stdout, stderr, want)
		}
	}
}

// waitInCluster starts a cluster in which a client has the key k, by the token returned, and
// ticketing lock waits for it at a node.
func waitInCluster(t *testing.T) (c *servertest.Cluster, leader *servertest.Node, token string, waits *servertest.Job) {
	t.Helper()
	for try := 1; token == ""; try++ { // again if the leader changes and the answer is lost: then the key stays locked
		c = servertest.NewCluster(t, 3)
		c.StartAll()
		out, err := servertest.ClientCommand(nil, clusterEnviron(c), "acquire", "k", "--lease=250s").Output()
		if err != nil && try == 3 {
			t.Fatal(err)
		}
		token = string(out)
	}
	waits = servertest.StartJob(t, servertest.ClientCommand(nil, clusterEnviron(c), "lock", "k", "--wait=200s", "--", "echo", "was run"))
	return c, waiterAt(c, nil), token, waits
}

// waiterAt waits until a client waits at a node, and returns that node. It does not look at the
// node other. On a busy machine the leader can change at any time.
func waiterAt(c *servertest.Cluster, other *servertest.Node) (at *servertest.Node) {
	c.Until("a client waits at another node", func() bool {
		for _, n := range c.Nodes {
			if n == other {
				continue
			}
			if m, err := n.ReadMetrics(); err == nil && m["ticketing_waiters"] == 1 {
				at = n
			}
		}
		return at != nil
	})
	return at
}

func clusterEnviron(c *servertest.Cluster) []string {
	return []string{"TICKETING_ADDR=" + strings.Join(c.ClientAddrs(), ",")}
}

// Neither does the death of the leader of a cluster.
func TestLockWaitsOverAChangeOfTheLeader(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	c, leader, token, r := waitInCluster(t)
	leader.Kill()
	waiterAt(c, leader)
	if out := r.Out.String(); out != "" {
		t.Errorf("stdout %q while another client has the key", out)
	}
	servertest.Release(t, nil, clusterEnviron(c), "k", token)
	if stdout, _ := r.Exits(0); stdout != "was run\n" {
		t.Errorf("stdout %q", stdout)
	}
}

// A leader that hangs keeps its connections open, and another one is elected.
func TestLockLeavesALeaderThatHangs(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	c, leader, token, r := waitInCluster(t)
	servertest.Pause(t, leader.Pid())
	other := waiterAt(c, leader)
	servertest.Release(t, nil, []string{"TICKETING_ADDR=" + other.ClientAddr()}, "k", token)
	if stdout, _ := r.Exits(0); stdout != "was run\n" {
		t.Errorf("stdout %q", stdout)
	}
}
