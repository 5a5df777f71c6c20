package conform

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// check compares an outcome, and the message of a refusal, with the case.
func (c envCase) check(t *testing.T, name string, got envOutcome, message string) {
	t.Helper()
	switch {
	case got == envRefused && c.blames != "":
		if !regexp.MustCompile(`\b` + c.blames + `\b`).MatchString(message) {
			t.Errorf("%q: the refusal does not name %s: %.500s", name, c.blames, message)
		}
	case got != c.want:
		t.Errorf("%q %s, want: %s\n%.500s", name, got, c.want, message)
	}
}

func TestPingReadsTheVariables(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	byExitCode := map[int]envOutcome{0: envLocks, 1: envLocks, 2: envNoLock, 3: envRefused}
	for name, c := range envCases(t) {
		cmd := exec.Command(servertest.Program(t), "ping")
		cmd.Env = servertest.Environ(c.env.list()...)
		out, _ := cmd.CombinedOutput()
		if c.want != envRefused {
			c.blames = "" // only a library may refuse instead
		}
		c.check(t, name, byExitCode[cmd.ProcessState.ExitCode()], string(out))
	}
}

func TestFromEnvReadsTheVariables(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	r := startRunWith(t, ".", wrongVariables) // a map replaces the process's variables
	for name, c := range envCases(t) {
		check(t, r.catch(func(r *run) {
			got := envRefused
			rep := r.dispatch(request{Do: "open", FromEnv: true, Env: c.env}, name).wantWithin(6*defaultTimeout, done, notExecuted)
			if rep.Result == done {
				wait := map[envOutcome]seconds{envLocks: 20, envNoLock: 1}[c.want]
				rep = r.dispatch(request{Do: "acquire", Key: new("k"), Shared: true, Wait: &wait, Lease: new(seconds(30)), Budget: new(seconds)}, name).
					wantWithin(6*defaultTimeout, granted, notExecuted)
				got = map[string]envOutcome{granted: envLocks, notExecuted: envNoLock}[rep.Result]
			}
			c.check(t, name, got, rep.Message)
			if strings.Contains(rep.Message, hidden) {
				t.Errorf("%q: the error shows a value: %.500s", name, rep.Message)
			}
		}))
	}
}

// wrongVariables fail any client that reads one of them.
var wrongVariables = variables{envAddr: unreachable, envSecret: "wrong", envSecretFile: "missing", envCA: "missing", envCert: "missing", envKey: "missing"}

// startRunWith starts the driver in dir, with more variables.
func startRunWith(t *testing.T, dir string, env variables) *run {
	return startRun(t, slices.Concat([]string{"env", "-C", dir}, env.list(), driverArgs(t)))
}

func TestFromEnvAloneReadsVariables(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s := servertest.Start(t)
	check(t, startRunWith(t, ".", wrongVariables).catch(func(r *run) {
		r.open(s.Client)
		r.acquire("k").wantWithin(6*defaultTimeout, granted)
	}))
}

func TestFromEnvHasNoDefaultAddress(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	advice := regexp.MustCompile(`TICKETING_ADDR.*the server or the cluster that all hosts share.*127\.0\.0\.1:5225 is only for one machine`)
	wantAdvice := func(ofProcess, given variables) {
		check(t, startRunWith(t, ".", ofProcess).catch(func(r *run) {
			rep := r.dispatch(request{Do: "open", FromEnv: true, Env: given}, "open").wantWithin(6*defaultTimeout, notExecuted)
			if !advice.MatchString(rep.Message) {
				t.Errorf("the error is %q, want %s", rep.Message, advice)
			}
		}))
	}
	wantAdvice(nil, nil)
	wantAdvice(variables{envAddr: unreachable}, variables{})
}

// A holder's secret is rotated, and its certificate comes from a new CA. The nodes then refuse the old ones,
// and the leader dies. The paths are relative to a directory that the driver has left.
func TestFromEnvFollowsRotation(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	dir, servers := t.TempDir(), servertest.NewCA(t)
	install := func(secret string) {
		clients := servertest.NewCA(t)
		own := clients.Issue("client")
		for name, content := range map[string]string{
			"secret": secret + "\n", "servers.crt": readFile(t, servers.File), "clients.crt": readFile(t, clients.File),
			"own.crt": readFile(t, own.CertFile), "own.key": readFile(t, own.KeyFile),
		} {
			check(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		}
	}
	install("old")
	c := servertest.NewCluster(t, 3, "MAX_HOLD=1h", "AUTH_SECRET_FILE="+dir+"/secret", "TLS_CLIENT_CA_FILE="+dir+"/clients.crt")
	start := func(n *servertest.Node) {
		pair := servers.IssueFor(n.Name, time.Now().Add(-time.Minute), time.Now().Add(time.Hour), n.Host)
		n.Start("TLS_CERT_FILE="+pair.CertFile, "TLS_KEY_FILE="+pair.KeyFile)
	}
	for _, n := range c.Nodes {
		start(n)
	}
	env := variables{envAddr: strings.Join(c.ClientAddrs(), ","), envSecretFile: "secret", envCA: "servers.crt", envCert: "own.crt", envKey: "./own.key"}
	check(t, startRunWith(t, dir, env).catch(func(r *run) {
		r.openWith(request{FromEnv: true, Name: "billing"})
		job := r.hold(request{}, 60, 120)
		job.wantWithin(6*defaultTimeout, granted)
		install("new")
		for _, n := range c.Nodes {
			n.Kill()
			start(n)
			c.AwaitLeader()
		}
		c.AwaitLeader().Kill()
		c.Until("the client reaches the new leader, which knows its hold", func() bool {
			return slices.Contains(r.dispatch(request{Do: "inspect", Key: new("k")}, "inspect").report(6*defaultTimeout).Names, "billing")
		})
		r.release(job).wantWithin(6*defaultTimeout, released)
	}))
}

// This is the table of certificates.md. The files change as in a mounted Secret: a link moves to a new directory.
func TestFromEnvKeepsTheLastGoodPair(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	dir, authority, next := t.TempDir(), servertest.NewCA(t), servertest.NewCA(t)
	mount := func(files map[string]string) {
		version := t.TempDir()
		for name, content := range files {
			check(t, os.WriteFile(filepath.Join(version, name), []byte(content), 0o600))
		}
		check(t, os.Symlink(version, dir+"/..new"))
		check(t, os.Rename(dir+"/..new", dir+"/..data"))
	}
	filesOf := func(pair *servertest.Certificate) map[string]string {
		return map[string]string{"crt": readFile(t, pair.CertFile), "key": readFile(t, pair.KeyFile)}
	}
	check(t, os.Symlink("..data/crt", dir+"/crt"))
	check(t, os.Symlink("..data/key", dir+"/key"))
	first, renewed := filesOf(authority.Issue("client")), filesOf(next.Issue("client"))
	unusable := map[string]map[string]string{
		"missing files":      nil,
		"empty files":        {"crt": "", "key": ""},
		"half a certificate": {"crt": renewed["crt"][:200], "key": renewed["key"]},
		"only the new key":   {"crt": first["crt"], "key": renewed["key"]},
	}
	if !drivesPython() {
		unusable["a pair that is not yet valid"] = filesOf(authority.IssueFor("client", time.Now().Add(30*time.Minute), time.Now().Add(time.Hour), servertest.Host))
		unusable["a pair that the server refuses"] = filesOf(servertest.NewCA(t).Issue("client"))
	}

	own := authority.Issue("server")
	trusting := func(clients *servertest.CA) []string {
		return []string{"TLS_CERT_FILE=" + own.CertFile, "TLS_KEY_FILE=" + own.KeyFile, "TLS_CLIENT_CA_FILE=" + clients.File}
	}
	s := servertest.Start(t, trusting(authority)...)
	mount(first)
	check(t, startRun(t, driverArgs(t)).catch(func(r *run) {
		reconnect := func(name string, files map[string]string, clients *servertest.CA) {
			mount(files)
			s.Kill()
			s = s.Restart(trusting(clients)...)
			var rep report
			connected := servertest.Until(func() bool {
				rep = r.dispatch(request{Do: "inspect", Key: new("k")}, name).report(6 * defaultTimeout)
				return rep.Result == done
			})
			if !connected {
				r.fail("no connection with %s: %s %s", name, rep.Result, rep.Message)
			}
		}
		r.openWith(request{FromEnv: true, Env: variables{envAddr: s.Client, envCA: authority.File, envCert: dir + "/crt", envKey: dir + "/key"}})
		reconnect("the first pair", first, authority)
		for name, files := range unusable {
			reconnect(name, files, authority)
		}
		reconnect("a renewed pair", renewed, next)
	}))
}
