package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/codec"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/servertest"
	"ticketing.example/loop"
	"ticketing.example/server/admin"
)

func wantMatch(t *testing.T, out, pattern string) {
	t.Helper()
	if !regexp.MustCompile(pattern).MatchString(out) {
		t.Errorf("the output is\n%s\nwant a match of %s", out, pattern)
	}
}

// startPaused returns a server at the start of a pause of 250 s, which has forgotten the holder of a key.
func startPaused(t *testing.T, settings ...string) *servertest.Server {
	t.Helper()
	s := start(t, append(settings, "STATE_DIR="+servertest.StateDir(t)))
	servertest.Run(t, exitOK, "acquire", "forgotten", "--lease=250s", "--addr="+s.Client)
	s.CrashHost()
	return s.Restart()
}

// The holder of k has renewed since the crash, so no other client can hold it.
func TestFreeInThePauseNamesTheNewHolder(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"STATE_DIR=" + servertest.StateDir(t), "MAX_HOLD=24h"})
	holder, err := client.New(client.Config{Addrs: []string{s.Client}})
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Close()
	ticket, err := holder.Acquire(t.Context(), "k", 0, client.Lease(250*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	s.CrashHost()
	s = s.Restart()
	renew := func() bool {
		return holder.ExtendWith(t.Context(), []string{"k"}, ticket.Token(), 250*time.Second, client.Limit(1)) == nil
	}
	if !servertest.Until(renew) {
		t.Fatal("the holder cannot renew in the pause")
	}
	waiter := servertest.StartJob(t, servertest.ClientCommand(s, nil, "acquire", "k", "--wait=200s", "--lease=250s", "--name=next"))
	s.AwaitMetric("ticketing_waiters", 1)
	out := servertest.Run(t, exitOK, "keys", "free", "k", "--admin-addr="+s.Admin)
	token, _ := waiter.Exits(exitOK)
	wantMatch(t, out, `^freed k; it was held by .*\nk is now held by next, with the token `+strings.TrimSpace(token)+`\n$`)
}

// The holder has not renewed since the crash, so the keys may have a later one that the server has forgotten.
func TestFreeInThePausePrintsTheCommandForTheUnknownHolder(t *testing.T) {
	t.Parallel()
	const key = "-it's"
	s := start(t, []string{"STATE_DIR=" + servertest.StateDir(t), "MAX_HOLD=24h"})
	servertest.Run(t, exitOK, "acquire", "forgotten", "--lease=250s", "--addr="+s.Client)
	holder, err := client.New(client.Config{Addrs: []string{s.Client}})
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Close()
	ticket, err := holder.AcquireSet(t.Context(), []string{key, "other"}, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := ticket.Keep(t.Context(), time.Hour); err != nil {
		t.Fatal(err)
	}
	s.CrashHost()
	s = s.Restart()
	waiter := servertest.StartJob(t, servertest.ClientCommand(s, nil, "acquire", "--wait=200s", "--lease=250s", "--name=next", "--", key))
	s.AwaitMetric("ticketing_waiters", 1)
	out := servertest.Run(t, exitOK, "keys", "free", "other", "--admin-addr="+s.Admin)
	wantMatch(t, out, `(?m)^-it's stays locked: .* its first waiter then gets it$`)
	wantMatch(t, out, `(?m)^other stays locked: .* only while a client waits`)

	command := regexp.MustCompile(`ticketing (keys free .*)`).FindStringSubmatch(out)
	if command == nil {
		t.Fatalf("the output has no command:\n%s", out)
	}
	paste := func(code int) string {
		shell := exec.Command("sh", "-c", `"$0" `+command[1], servertest.Program(t))
		shell.Env = servertest.Environ()
		stdout, stderr := servertest.StartJob(t, shell).Exits(code)
		return stdout + stderr
	}
	wantMatch(t, paste(exitOK), `is now held by next`)
	waiter.Exits(exitOK)
	wantMatch(t, paste(exitFailure), `nothing was freed`)
}

// A set is granted a moment after it has reserved its last key. So the output must not claim that it still waits.
func TestFreeInThePauseForAWaitingSet(t *testing.T) {
	t.Parallel()
	s := startPaused(t)
	job := queueGatedJob(t, s, "--also=last --atomic --wait=200s --name=next")
	const reserved = "is now reserved by next, which gets it once it has all keys of its set"
	s.AwaitMetric("ticketing_waiters", 1)
	wantMatch(t, servertest.Run(t, exitOK, "keys", "free", "k", "--admin-addr="+s.Admin), `(?m)^k `+reserved+`$`)
	s.AwaitMetric("ticketing_waiters", 1)
	wantMatch(t, servertest.Run(t, exitOK, "keys", "free", "last", "--admin-addr="+s.Admin), `(?m)^last (`+reserved+`|is now held by next, .*)$`)
	job.finish(0)
	job.Exits(exitOK)
}

func TestFreeOfAnUnknownHolderWithoutAWaiterFails(t *testing.T) {
	t.Parallel()
	s := startPaused(t)
	servertest.Run(t, exitNoSession, "acquire", "k", "--wait=1s", "--addr="+s.Client) // leaves the key with an unknown holder
	stdout, stderr := servertest.StartJob(t, servertest.ClientCommand(s, nil, "keys", "free", "k", "--admin-addr="+s.Admin)).Exits(exitFailure)
	wantMatch(t, stdout, `^$`)
	wantMatch(t, stderr, `nothing was freed: no client waits for the key`)
	wantMatch(t, servertest.Run(t, exitOK, "history", "k", "--admin-addr="+s.Admin), `^events: [01]\n[^\n]*\n(\n.*\n.* timeout .*\n)?$`)
}

func TestFreedUnknownHolderIsNoRunOfAJob(t *testing.T) {
	t.Parallel()
	s := startPaused(t, "KEY_GROUPS=nightly")
	job := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "nightly", "--wait=200s", "--keep=10m", "--", "true"))
	s.AwaitMetric("ticketing_waiters", 1)
	servertest.Run(t, exitOK, "keys", "free", "nightly", "--admin-addr="+s.Admin)
	job.Exits(exitOK)
	out := servertest.Run(t, exitOK, "history", "nightly", "--admin-addr="+s.Admin)
	wantMatch(t, out, `covered since .*\n\nGRANTED`) // no alarm is between them
	wantMatch(t, out, `freed +exclusive +unknown\n`)
}

func TestFreeOfASetInThePausePrintsACommandForEachKey(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"STATE_DIR=" + servertest.StateDir(t), "LOOPS=8"})
	holder, err := client.New(client.Config{Addrs: []string{s.Client}})
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Close()
	keys := strings.Fields("a b c d e f g h")
	ticket, err := holder.AcquireSet(t.Context(), keys, 0, client.Lease(250*time.Second)) // the pause lasts as long
	if err != nil {
		t.Fatal(err)
	}
	if err := ticket.Keep(t.Context(), time.Hour); err != nil {
		t.Fatal(err)
	}
	s.CrashHost()
	s = s.Restart()
	out := servertest.Run(t, exitOK, "keys", "free", "a", "--admin-addr="+s.Admin)
	for _, key := range keys {
		wantMatch(t, out, `(?m)^  ticketing keys free .* `+key+` \d+$`)
	}
}

func TestTextThatCannotBeAKeyIsRefused(t *testing.T) {
	for _, command := range []string{"keys", "keys free", "history"} {
		for _, text := range []string{"deploy ", "a\nb", strings.Repeat("k", 129)} {
			_, stderr, code := runCommand(t, nil, append(strings.Fields(command), text, "--admin-addr="+down)...)
			if code != exitSetting {
				t.Errorf("%s %q exits %d, want %d", command, text, code, exitSetting)
			}
			wantMatch(t, stderr, `a key has at most 128 bytes`)
		}
	}
}

// serveAdmin has a handler stand in for an admin endpoint, and returns its address.
func serveAdmin(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// timedOut is a node whose event loops do not answer in time.
type timedOut struct{ member }

func (*timedOut) Locks(context.Context, func(*loop.Lock)) error { return context.DeadlineExceeded }

func (*timedOut) Lock(context.Context, string, int) (loop.Lock, []loop.Waiting, bool, error) {
	return loop.Lock{}, nil, false, context.DeadlineExceeded
}

func (*timedOut) Connections(context.Context) ([]loop.LiveConnection, error) {
	return nil, context.DeadlineExceeded
}

// cutOff is a follower that loses each answer of its leader.
type cutOff struct{ member }

func (*cutOff) AskLeader(context.Context, string, string, []byte) (int, []byte, error) {
	return 0, nil, io.EOF
}

func serveNode(t *testing.T, source admin.Source, cluster admin.Cluster) string {
	s, err := admin.New(admin.Config{Source: source, Cluster: cluster, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return serveAdmin(t, s.Handler().ServeHTTP)
}

// answerLosers returns admin endpoints that lose each answer, by the way in which they do.
func answerLosers(t *testing.T) map[string]string {
	follower := &cutOff{member{status: replica.Status{Node: "n2", Leader: "n1"}}}
	return map[string]string{
		"a closed connection": serveAdmin(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }),
		"a proxy":             serveAdmin(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }),
		"a follower":          serveNode(t, follower, follower),
	}
}

func TestReadWithoutAnAnswerChangesNothing(t *testing.T) {
	nodes := answerLosers(t)
	nodes["a timeout"] = serveNode(t, &timedOut{}, nil)
	for name, addr := range nodes {
		for _, command := range []string{"keys", "keys k", "keys free k", "keys free --prefix=k", "keys free --prefix=k --yes", "connections"} {
			t.Run(name+": "+command, func(t *testing.T) {
				_, stderr, code := runCommand(t, nil, append(strings.Fields(command), "--admin-addr="+addr)...)
				if code != exitNoSession {
					t.Errorf("the exit code is %d, want %d", code, exitNoSession)
				}
				wantMatch(t, stderr, `; nothing was changed\n$`)
			})
		}
	}
}

func TestEachLostAnswerToAChangeIsTold(t *testing.T) {
	for name, addr := range answerLosers(t) {
		for _, command := range []string{"resume", "cluster remove n3", "cluster transfer n3"} {
			t.Run(name+": "+command, func(t *testing.T) {
				_, stderr, code := runCommand(t, nil, append(strings.Fields(command), "--admin-addr="+addr)...)
				if code != exitIndeterminate {
					t.Errorf("the exit code is %d, want %d", code, exitIndeterminate)
				}
				wantMatch(t, stderr, `the change may have been made`)
			})
		}
	}
}

// With a low FIRST_TOKEN, a token can be below a semaphore's limit. Its holder may be beyond those that the server lists.
func TestFreeTakesNoTokenOfALargeSemaphoreForASlot(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"FIRST_TOKEN=1"})
	holders, err := client.New(client.Config{Addrs: []string{s.Client}})
	if err != nil {
		t.Fatal(err)
	}
	defer holders.Close()
	var last *client.Ticket
	for range codec.MaxSlots + 1 {
		last, err = holders.Acquire(t.Context(), "k", 0, client.Limit(2000), client.Lease(250*time.Second))
		if err != nil {
			t.Fatal(err)
		}
	}
	out := servertest.Run(t, exitOK, "keys", "free", "k", fmt.Sprint(last.Token()), "--admin-addr="+s.Admin)
	wantMatch(t, out, `^one share of k is free: 1024 still held`)
}
