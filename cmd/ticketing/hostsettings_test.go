package main

import (
	"encoding/binary"
	"os"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// clientHost runs commands with a directory of host settings.
type clientHost struct {
	t         *testing.T
	dir, file string
}

func newClientHost(t *testing.T, settings string) *clientHost {
	dir := t.TempDir()
	h := &clientHost{t, dir, dir + "/ticketing.env"}
	writeFile(t, h.file, settings)
	writeFile(t, dir+"/secrets", "hush\n")
	return h
}

func (h *clientHost) run(variables string, args ...string) *servertest.Job {
	environ := append(strings.Fields(variables), servertest.HostDirVariable+"="+h.dir)
	return servertest.StartJob(h.t, servertest.ClientCommand(nil, environ, args...))
}

func TestHostSettingsServeEachClientCommand(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"AUTH_SECRET=hush", "MAX_HOLD=1h"})
	h := newClientHost(t, "TICKETING_ADDR="+s.Client+"\nAUTH_SECRET_FILE=/etc/ticketing/secrets\n")
	token, _ := h.run("", "acquire", "k").Exits(exitOK)
	exitsSaying(t, h.run("", "inspect", "k"), exitOK, "held")
	servertest.Release(t, nil, []string{servertest.HostDirVariable + "=" + h.dir}, "k", token)
	exitsSaying(t, h.run("", "lock", "k", "--", "ticketing", "lock", "inner", "--", "echo", "nested"), exitOK, "nested")
	exitsSaying(t, h.run("", "ping"), exitOK, "\naddress from "+h.file+"\n")
	exitsSaying(t, h.run("", "ping", "--json"), exitOK, `"addr_source":"`+h.file+`"`)
	h.run("", "bench", "failover", "--clients=1").AwaitStderr(s.Client + " (from " + h.file + ")\n")
}

func TestHostSettingsAsPeopleSaveThem(t *testing.T) {
	t.Parallel()
	s := start(t, []string{"AUTH_SECRET=hush"})
	plain := "TICKETING_ADDR=" + s.Client + "\nAUTH_SECRET_FILE=secrets"
	var wide []byte
	for _, r := range "\ufeff" + plain {
		wide = binary.LittleEndian.AppendUint16(wide, uint16(r))
	}
	for _, text := range []string{
		plain, string(wide), "\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n"), strings.ReplaceAll(plain, "\n", "\r"),
		"# ours\n\n export TICKETING_ADDR = \"" + s.Client + "\" # n1\nAUTH_SECRET='hush'\n",
		"TICKETING_ADDR=replaced\n" + plain,
		plain + strings.Repeat("\n", maxHostSettingsBytes-len(plain)),
	} {
		if _, stderr := newClientHost(t, text).run("", "inspect", "k").Exits(exitOK); stderr != "" {
			t.Errorf("with the settings %.100q, stderr is %q, want it empty", text, stderr)
		}
	}

	trace := t.TempDir() + "/executed"
	h := newClientHost(t, plain+"\nTICKETING_WAIT=$(touch "+trace+")\nc2VjcmV0cw==\n")
	_, stderr := h.run("", "lock", "k", "--", "true").Exits(exitOK)
	warns := strings.Contains(stderr, "warning: "+h.file+", line 3: unknown name TICKETING_WAIT")
	if !warns || strings.Count(stderr, "warning") != 2 || strings.Contains(stderr, "c2V") {
		t.Errorf("want two warnings, and no secret: %s", stderr)
	}
	if _, err := os.Stat(trace); err == nil {
		t.Error("the file was executed")
	}
}

func TestWrongHostSettingsNeverFallBack(t *testing.T) {
	t.Parallel()
	refuses := func(h *clientHost, problem string) {
		t.Helper()
		exitsSaying(t, h.run("", "lock", "k", "--", "true"), exitSetting, h.dir, problem)
		exitsSaying(t, h.run("", "ping"), exitHealthUnknown, h.dir, problem)
	}
	addr := "TICKETING_ADDR=" + servertest.FreeAddr() + "\n"
	for _, c := range []struct{ text, problem string }{
		{"", "does not set TICKETING_ADDR"},
		{strings.ToLower(addr), "does not set TICKETING_ADDR"},
		{"TICKETING_ADDR=", `line 1: TICKETING_ADDR is "": must be host:port`},
		{"TICKETING_ADDR=:5225", "must be host:port"},
		{addr + `TICKETING_TLS_CA="ca.crt`, "line 2: must be NAME=value"},
		{addr + "TICKETING_TLS_CA=", "line 2: TICKETING_TLS_CA is empty"},
		{addr + "TICKETING_TLS_KEY=key", "together"},
		{addr + "AUTH_SECRET=a\nAUTH_SECRET_FILE=secrets", "use only one"},
		{addr + "AUTH_SECRET_FILE=missing", "no such file"},
		{strings.Repeat("\n", maxHostSettingsBytes+1), "larger than"},
	} {
		refuses(newClientHost(t, c.text), c.problem)
	}

	dir := t.TempDir()
	refuses(&clientHost{t: t, dir: dir}, "ticketing.env: no such file")
	writeFile(t, dir+"/file", addr)
	refuses(&clientHost{t: t, dir: dir + "/file"}, "not a directory")
	if err := os.Symlink("gone", dir+"/link"); err != nil {
		t.Fatal(err)
	}
	refuses(&clientHost{t: t, dir: dir + "/link"}, "no such file")
}

func TestTheDefaultAddressWithoutHostSettings(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	start(t, []string{"LISTEN_ADDR=127.0.0.1:5225"})
	h := &clientHost{t: t, dir: t.TempDir() + "/missing"}
	h.run("", "lock", "k", "--", "true").Exits(exitOK)
	exitsSaying(t, h.run("", "ping"), exitOK, "\naddress from the default: only jobs on this host share these locks")
	exitsSaying(t, h.run("", "ping", "--json"), exitOK, `"addr_source":"default"`)

	// A directory that cannot be looked up may exist.
	loop := t.TempDir() + "/loop"
	if err := os.Symlink(loop, loop); err != nil {
		t.Fatal(err)
	}
	h.dir = loop + "/settings"
	exitsSaying(t, h.run("", "lock", "k", "--", "true"), exitSetting, h.dir)
}

func TestHostSettingsBehindAClosedDirectory(t *testing.T) {
	t.Parallel()
	if !servertest.Isolate(t) {
		return
	}
	setpriv := need.Tool(t, "setpriv")
	start(t, []string{"LISTEN_ADDR=127.0.0.1:5225"})
	closed := t.TempDir() + "/closed"
	if err := os.Mkdir(closed, 0); err != nil {
		t.Fatal(err)
	}
	run := func(dir string, args ...string) *servertest.Job {
		cmd := servertest.ClientCommand(nil, []string{servertest.HostDirVariable + "=" + dir}, args...)
		cmd.Path, cmd.Args = setpriv, append([]string{"setpriv", "--bounding-set=-all", "--inh-caps=-all"}, cmd.Args...)
		return servertest.StartJob(t, cmd)
	}
	behind := closed + "/settings"
	stdout, stderr := run(behind, "lock", "k", "--", "echo", "ran").Exits(exitOK)
	if stdout != "ran\n" || strings.Count(stderr, "warning: cannot look for host settings in "+behind) != 1 {
		t.Errorf("stdout %q, stderr %q", stdout, stderr)
	}
	exitsSaying(t, run(behind, "ping", "--json"), exitOK, `"addr_source":"default"`, "only this host's server", "TICKETING_ADDR")
	if _, stderr := run(behind, "inspect", "k", "--addr=127.0.0.1:5225").Exits(exitOK); stderr != "" {
		t.Errorf("with an address: %s", stderr)
	}

	// Settings that are visible but unreadable are refused, also through a link.
	link := t.TempDir() + "/link"
	if err := os.Symlink(behind, link); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{closed, link} {
		exitsSaying(t, run(dir, "lock", "k", "--", "true"), exitSetting, "cannot read the host settings", "permission denied")
	}
}

func TestPathsInHostSettings(t *testing.T) {
	p := &process{hostDir: "/etc/ticketing-cli"}
	for _, name := range []string{"secrets", "./secrets", "/etc/ticketing/secrets", "/etc/ticketing-cli/secrets"} {
		if got := p.hostFile(name).Value; got != "/etc/ticketing-cli/secrets" {
			t.Errorf("%s leads to %s", name, got)
		}
	}
}

func TestOtherCommandsIgnoreHostSettings(t *testing.T) {
	t.Parallel()
	s, h := start(t, nil), newClientHost(t, "nonsense")
	exitsSaying(t, h.run("", "ping", "--addr="+s.Client), exitOK, "\naddress from --addr\n")
	exitsSaying(t, h.run("TICKETING_ADDR="+s.Client, "ping"), exitOK, "\naddress from TICKETING_ADDR\n")
	exitsSaying(t, h.run("", "bench", "--ops=10", "--warmup=0s"), exitOK, "a server in this process")
	h.run("ADMIN_ADDR="+s.Admin, "status").Exits(exitOK)
	h.run("MAX_CONNECTIONS=100", "serve", "--check").Exits(exitOK)
	h.run("", "lock", "--help").Exits(exitOK)
}

func TestHostCredentials(t *testing.T) {
	t.Parallel()
	ca, otherCA := servertest.NewCA(t), servertest.NewCA(t)
	own, other := ca.Issue("host"), otherCA.Issue("other")
	s := startTLS(t, ca, "--tls-client-ca-file="+ca.File, "--auth-secret=hush")
	encryption := "TICKETING_TLS_CA=" + ca.File + "\nTICKETING_TLS_CERT=" + own.CertFile + "\nTICKETING_TLS_KEY=" + own.KeyFile
	h := newClientHost(t, "TICKETING_ADDR="+s.Client+"\nAUTH_SECRET_FILE=secrets\n"+encryption)
	writeFile(t, h.dir+"/wrong", "wrong\n")
	for _, c := range []struct {
		variables, flags string
		code             int
		says             string
	}{
		{"", "", exitOK, ""},
		// The caller's own win.
		{"AUTH_SECRET=hush", "", exitOK, ""},
		{"AUTH_SECRET=wrong", "", exitNoSession, "the secret is wrong"},
		{"AUTH_SECRET=", "", exitSetting, "is empty"},
		{"AUTH_SECRET_FILE=" + h.dir + "/wrong", "", exitNoSession, "the secret is wrong"},
		{"", "--secret-file=" + h.dir + "/wrong", exitNoSession, "the secret is wrong"},
		{"", "--tls-ca=" + otherCA.File, exitNoSession, "the server's certificate is not accepted"},
		{"", "--tls-cert=" + other.CertFile + " --tls-key=" + other.KeyFile, exitNoSession, "does not accept the client's certificate"},
		{"", "--tls-cert=" + own.CertFile, exitSetting, "together"},
		{"", "--tls-key=" + own.KeyFile, exitSetting, "together"},
		// The caller's own address gets none of them.
		{encryption, "--addr=" + s.Client, exitNoSession, "requires a secret"},
		{encryption + " TICKETING_ADDR=" + s.Client, "", exitNoSession, "requires a secret"},
		{"AUTH_SECRET=hush", "--addr=" + s.Client + " --tls-ca=" + ca.File, exitNoSession, "does not accept the client's certificate"},
	} {
		exitsSaying(t, h.run(c.variables, strings.Fields("inspect k "+c.flags)...), c.code, c.says)
	}
}

// The guard releases the key of a killed lock where it was acquired, even if the file has changed since.
func TestHostSettingsReachTheGuardButNotTheJob(t *testing.T) {
	t.Parallel()
	for _, secret := range []string{"AUTH_SECRET=hush", "AUTH_SECRET_FILE=secrets"} {
		s := start(t, []string{"AUTH_SECRET=hush"})
		h := newClientHost(t, "TICKETING_ADDR="+s.Client+"\n"+secret)
		job := h.run("", "lock", "k", "--", "sh", "-c", `echo "<$AUTH_SECRET$AUTH_SECRET_FILE$TICKETING_ADDR>"; exec sleep 600`)
		job.AwaitStdout(0, "<>")
		writeFile(t, h.file, "nonsense")
		job.Signal(syscall.SIGKILL)
		h.run("AUTH_SECRET=hush", "acquire", "k", "--addr="+s.Client).Exits(exitOK)
	}
}

func TestTestsIgnoreThisHostsSettings(t *testing.T) {
	for _, environ := range [][]string{os.Environ(), servertest.Environ()} {
		if dir := hostDirOf(environ); dir != "" {
			t.Errorf("a test's command would read %s", dir)
		}
	}
}
