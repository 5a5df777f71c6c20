package main

import (
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// A client answers the greeting with the secret it has: the first one of its
// file, which is the one that every node knows while secrets are replaced.
func TestClientSecrets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, dir+"/old", "  s3cret one \n")
	writeFile(t, dir+"/both", "\n \t\n  s3cret one \nnew\n")
	writeFile(t, dir+"/new", "new\n")
	s := start(t, nil, "--auth-secret-file="+dir+"/old")
	cases := []struct {
		name    string
		environ []string
		flags   []string
		code    int
		says    string
	}{
		{"a file", nil, []string{"--secret-file=" + dir + "/old"}, exitOK, ""},
		{"a file by its variable", []string{"AUTH_SECRET_FILE=" + dir + "/old"}, nil, exitOK, ""},
		{"a file of several", nil, []string{"--secret-file=" + dir + "/both"}, exitOK, ""},
		{"a variable", []string{"AUTH_SECRET=  s3cret one "}, nil, exitOK, ""},
		{"a file beside another variable", []string{"AUTH_SECRET=new"}, []string{"--secret-file=" + dir + "/old"}, exitOK, ""},
		{"another file beside the variable", []string{"AUTH_SECRET=  s3cret one "}, []string{"--secret-file=" + dir + "/new"}, exitNoSession, "auth_failed"},
		{"another one", nil, []string{"--secret-file=" + dir + "/new"}, exitNoSession, "auth_failed"},
		{"none", nil, nil, exitNoSession, "the server requires a secret"},
	}
	var all []*servertest.Job
	for _, c := range cases {
		args := append([]string{"acquire", strings.ReplaceAll(c.name, " ", "-")}, c.flags...)
		all = append(all, servertest.StartJob(t, servertest.ClientCommand(s, c.environ, args...)))
	}
	for i, c := range cases {
		_, stderr := all[i].Exits(c.code)
		if c.code == exitOK && stderr != "" || c.code != exitOK && strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, c.says) {
			t.Errorf("%s: stderr %q", c.name, stderr)
		}
		if strings.Contains(stderr, "s3cret") {
			t.Errorf("%s: the secret is told: %q", c.name, stderr)
		}
	}
	open := start(t, nil)
	_, stderr := servertest.StartJob(t, servertest.ClientCommand(open, []string{"AUTH_SECRET=x"}, "acquire", "k", "--wait=0s")).Exits(exitNoSession)
	if !strings.Contains(stderr, "a secret is configured and the server has none") {
		t.Errorf("a secret for a server without one: stderr %q", stderr)
	}
}

func TestCommandKeepsTheApplicationsSecret(t *testing.T) {
	t.Parallel()
	file := t.TempDir() + "/secrets"
	writeFile(t, file, "first\nsecond\n")
	s := start(t, nil, "--auth-secret-file="+file)
	flag := "--secret-file=" + file
	for _, c := range []struct {
		environ    []string
		flag, want string
	}{
		{[]string{"AUTH_SECRET=of the app"}, flag, "of the app"},
		{[]string{"AUTH_SECRET=of the app", "AUTH_SECRET_FILE=" + file}, flag, "of the app"},
		{[]string{"AUTH_SECRET=firs"}, flag, "firs"},
		{[]string{"AUTH_SECRET="}, flag, ""},
		{[]string{"AUTH_SECRET=first"}, flag, "unset"},
		{[]string{"AUTH_SECRET=second\r\n"}, flag, "unset"},
		{[]string{"AUTH_SECRET=next\nfirst"}, flag, "unset"},
		{[]string{"AUTH_SECRET=first"}, "--wait=30s", "unset"},
	} {
		cmd := servertest.ClientCommand(s, c.environ, "lock", "k", c.flag, "--", "sh", "-c", `printf %s "${AUTH_SECRET-unset}"`)
		if got, _ := servertest.StartJob(t, cmd).Exits(exitOK); got != c.want {
			t.Errorf("%q %s: CMD has %q, want %q", c.environ, c.flag, got, c.want)
		}
	}
	// The guard releases the key of a killed lock with the same secret.
	job := servertest.StartJob(t, servertest.ClientCommand(s, []string{"AUTH_SECRET=of the app"}, "lock", "k", flag, "--", "sh", "-c", "echo ready; exec sleep 600"))
	job.AwaitStdout(0, "ready\n")
	job.Signal(syscall.SIGKILL)
	servertest.StartJob(t, servertest.ClientCommand(s, nil, "acquire", "k", flag, "--wait=100s")).Exits(exitOK)
}

func TestLockRereadsItsSecretFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, dir+"/secret", "old\n")
	s := start(t, []string{"MAX_HOLD=1h", "STATE_DIR=" + dir + "/state", "AUTH_SECRET=old"})
	job := servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--secret-file="+dir+"/secret", "--",
		"sh", "-c", `echo ready; until [ -e "$0" ]; do sleep 0.1; done`, dir+"/done"))
	job.AwaitStdout(0, "ready\n")
	restart := func(secret string) {
		s.Signal(syscall.SIGKILL)
		s.Exits(-1)
		s = start(t, []string{"MAX_HOLD=1h", "STATE_DIR=" + dir + "/state", "AUTH_SECRET=" + secret, "LISTEN_ADDR=" + s.Client})
	}
	writeFile(t, dir+"/secret", "")
	restart("new")
	job.AwaitStderr("using the last secret")
	writeFile(t, dir+"/secret", "new\n")
	writeFile(t, dir+"/done", "")
	if _, stderr := job.Exits(exitOK); strings.Count(stderr, "\n") != 1 {
		t.Errorf("want one warning, and a release: stderr %q", stderr)
	}
}
