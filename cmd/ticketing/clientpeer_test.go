package main

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/client/scripted"
	"ticketing.example/internal/test/servertest"
)

// peer is a scripted server that client commands reach.
type peer struct {
	*scripted.Server
	addr string
}

// newPeer starts one that does the same with every frame. With a configuration
// it speaks TLS.
func newPeer(t *testing.T, cfg *tls.Config, otherwise scripted.Order) *peer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().String()
	if cfg != nil {
		l = tls.NewListener(l, cfg)
	}
	p := &peer{scripted.New(), addr}
	p.Otherwise(otherwise)
	served := make(chan struct{})
	go func() {
		defer close(served)
		p.Serve(l)
	}()
	t.Cleanup(func() {
		l.Close()
		<-served
		p.Close()
	})
	return p
}

// awaits waits for the n-th request.
func (p *peer) awaits(t *testing.T, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if _, err := p.Await(ctx, n); err != nil {
		t.Fatal(err)
	}
}

// Every way a call can end has its exit code, and one line on stderr. If
// another attempt cannot change the result, the command ends at once, although --wait is 200 s.
func TestExitCodesOfCalls(t *testing.T) {
	t.Parallel()
	var all []*servertest.Job
	cases := []struct {
		name  string
		order scripted.Order
		args  string
		code  int
		says  string
	}{
		{"granted", scripted.Grant(18446744073709551615), "acquire k", exitOK, ""},
		{"timeout", scripted.Timeout(), "acquire k", exitTimeout, "timed out waiting for the lock (not granted)"},
		{"busy", scripted.Busy(), "acquire k --wait=0s", exitBusy, "a limit of the server is reached (not granted)"},
		{"cut", scripted.CutAfter(), "acquire k --wait=0s", exitIndeterminate, "indeterminate: "},
		{"silence", scripted.Silent(), "acquire k --wait=0s", exitIndeterminate, "indeterminate: "},
		{"error", scripted.Error("bad_op"), "acquire k --wait=200s", exitIndeterminate, `the server says "bad_op"`},
		{"no server", scripted.Order{}, "acquire k --wait=1s", exitNoSession, "could not connect to any server"},
		{"refused", scripted.Error("auth_failed"), "acquire k", exitNoSession, "auth_failed"},
		{"too late", scripted.Grant(1), "acquire k --wait=200s --lease=1s --min-work-budget=1s", exitTimeout, "less than the min work budget"},
		{"locked", scripted.Busy(), "lock k --wait=0s -- echo was run", exitBusy, "a limit of the server is reached"},
		{"causes of busy", scripted.Busy(), "lock k --wait=0s -- echo was run", exitBusy, "(not granted); a full quota, or a full or slow disk, can also cause this"},
		{"limit and shared", scripted.Busy(), "acquire k --limit=2 --shared", exitSetting, "--limit and --shared cannot"},
		{"shared set", scripted.Busy(), "lock k --also=l --atomic --shared -- true", exitSetting, "--shared and --atomic cannot"},
		{"released", scripted.Released(), "release k 7", exitOK, ""},
		{"not held", scripted.NotHeld(), "release k 7", exitNotHeld, "the token did not hold the key"},
		{"release: silence", scripted.Silent(), "release k 7", exitIndeterminate, "indeterminate: "},
		{"release: cut", scripted.CutAfter(), "release k 7", exitIndeterminate, "indeterminate: "},
		{"release: no server", scripted.Order{}, "release k 7", exitNoSession, "could not connect to any server"},
	}
	for _, c := range cases {
		addr := down
		if !strings.Contains(c.name, "no server") {
			addr = newPeer(t, nil, c.order).addr
		}
		all = append(all, servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + addr}, strings.Fields(c.args)...)))
	}
	for i, c := range cases {
		stdout, stderr := all[i].Exits(c.code)
		if c.name == "granted" {
			if stdout != "18446744073709551615\n" {
				t.Errorf("%s: stdout %q, want the token alone", c.name, stdout)
			}
		} else if stdout != "" {
			t.Errorf("%s: stdout %q", c.name, stdout)
		}
		if c.says == "" && stderr != "" || c.says != "" && strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, c.says) {
			t.Errorf("%s: stderr %q, want one line with %q", c.name, stderr, c.says)
		}
	}
}

func TestCommandsRefuseAServerWithoutExtensions(t *testing.T) {
	t.Parallel()
	p := newPeer(t, nil, scripted.Honest())
	p.NoExtensions()
	for _, args := range []string{"acquire k --wait=200s", "lock k --wait=200s -- echo was run", "release k 7", "inspect k"} {
		job := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + p.addr}, strings.Fields(args)...))
		if stdout, stderr := job.Exits(exitNoSession); stdout != "" || !strings.Contains(stderr, "protocol extensions") {
			t.Errorf("%s: stdout %q and stderr %q, want only an error that names the protocol extensions", args, stdout, stderr)
		}
	}
	if sent := p.Frames(); len(sent) != 0 {
		t.Errorf("the server has received %+v, want no request", sent)
	}
}

// A release that is not answered is told and does not change what the command
// exited with; a second SIGINT ends the waiting for the answer.
func TestLockWhoseReleaseIsNotAnswered(t *testing.T) {
	t.Parallel()
	p := newPeer(t, nil, scripted.Silent())
	p.MaxHold(0) // so that the release is the second request
	p.Script(scripted.Grant(7))
	r := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + p.addr}, "lock", "k", "--", "sh", "-c", "echo ready; exec sleep 60"))
	r.AwaitStdout(0, "ready\n")
	r.Signal(syscall.SIGINT)
	p.awaits(t, 2)
	r.Signal(syscall.SIGINT)
	if _, stderr := r.Exits(exitSignal + int(syscall.SIGINT)); !strings.HasPrefix(stderr, `ticketing: release "k": indeterminate: `) || strings.Count(stderr, "\n") != 1 {
		t.Errorf("stderr %q", stderr)
	}
}

// A key whose token cannot be printed is released.
func TestAcquireWithoutReadersOfStdout(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd := servertest.ClientCommand(s, nil, "acquire", "k")
	cmd.Stdout = writer
	reader.Close()
	r := servertest.StartJob(t, cmd)
	writer.Close()
	if _, stderr := r.Exits(exitFailure); !strings.Contains(stderr, "the token cannot be printed, so the key is released") {
		t.Errorf("stderr %q", stderr)
	}
	if s.Holds("k") {
		t.Error("the key was not given back")
	}
}
