package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// Where MAX_HOLD allows no keep, lock learns of a loss from an inspect. That shows the job as a holder only while it
// has the user who got the key, because a client's id depends on its user.

// With this setting and these flags, only the lease keeps the keys.
const noMaxHold, keepByLease = "MAX_HOLD=0s", " --keep=250s --wait=200s "

// teamServer has the users "shared" and "team", who may use all keys that begin with k.
type teamServer struct {
	*servertest.Server
	t   *testing.T
	dir string // has the secret of each user, and that of the clients
}

// startTeamServer gives the clients the secret of user.
func startTeamServer(t *testing.T, user string, settings ...string) teamServer {
	s := teamServer{t: t, dir: t.TempDir()}
	s.write("team", "team")
	s.write("client", user)
	users := s.write("users.toml", "[users.team]\nsecret_file = 'team'\nprefixes = ['k']\n")
	s.Server = start(t, append(settings, "AUTH_SECRET_FILE="+s.write("shared", "shared"), "ACCESS_FILE="+users))
	return s
}

func (s teamServer) write(name, text string) (path string) {
	path = filepath.Join(s.dir, name)
	need.Require(s.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (s teamServer) secretFlag() string { return "--secret-file=" + filepath.Join(s.dir, "client") }

func (s teamServer) run(code int, args ...string) {
	s.t.Helper()
	servertest.StartJob(s.t, servertest.ClientCommand(s.Server, nil, args...)).Exits(code)
}

// move revokes the secret of one user, and waits for the job to reconnect with that of the other.
func (s teamServer) move(from, to string) {
	s.t.Helper()
	old := awaitJobConnection(s.t, s.Server, "")
	s.write(from, "new "+from)
	secret, err := os.ReadFile(filepath.Join(s.dir, to))
	need.Require(s.t, err)
	s.write("client", string(secret))
	s.run(exitOK, "reload")
	awaitJobConnection(s.t, s.Server, old)
}

var jobConnection = regexp.MustCompile(`"number": (\d+),[^}]*"client_name": "[^"]* sh\[`)

// awaitJobConnection returns the number of the connection on which a gated job has sent its hello, once that is not old.
func awaitJobConnection(t *testing.T, s *servertest.Server, old string) (number string) {
	t.Helper()
	var body string
	isNew := servertest.Until(func() bool {
		_, body = s.Get("/connections")
		if found := jobConnection.FindStringSubmatch(body); found != nil {
			number = found[1]
		}
		return number != "" && number != old
	})
	if !isNew {
		t.Fatalf("the connections are %s, want one of the job whose number is not %q", body, old)
	}
	return number
}

// wantAfterReconnect requires an exit code and a text on stderr of a job that has just reconnected. A job that has yet
// to read the reply to its hello sends no inspect, and exits 0 in silence. So it is repeated with ever more time.
func wantAfterReconnect(t *testing.T, code int, text string, reconnected func() gatedJob) {
	t.Helper()
	for pause := time.Millisecond; ; pause *= 8 {
		job := reconnected()
		time.Sleep(pause)
		job.finish(0)
		job.AwaitExit()
		hasText := strings.Contains(job.Err.String(), text)
		sentNoInspect := job.Cmd.ProcessState.Success() && !hasText
		if sentNoInspect && pause < time.Second {
			continue
		}
		if _, stderr := job.Exits(code); !hasText {
			t.Errorf("stderr is %q, want %q in it", stderr, text)
		}
		return
	}
}

func TestLockKeepsATeamsKeyInSilence(t *testing.T) {
	t.Parallel()
	s := startTeamServer(t, "team", noMaxHold)
	job := startGatedJob(t, s.Server, keepByLease+s.secretFlag())
	job.finish(0)
	if _, stderr := job.Exits(exitOK); stderr != "" {
		t.Errorf("stderr is %q, want nothing", stderr)
	}
}

func TestLockKeepsItsKeyAfterAChangeOfUser(t *testing.T) {
	t.Parallel()
	for flags, settings := range map[string][]string{keepByLease: {noMaxHold}, "--keep=24h ": nil} {
		s := startTeamServer(t, "shared", settings...)
		job := startGatedJob(t, s.Server, flags+s.secretFlag())
		s.move("shared", "team")
		job.finish(0)
		job.Exits(exitOK)
		s.run(exitTimeout, "acquire", "k", "--wait=0s", s.secretFlag())
	}
}

func TestLockKeepsKeysThatWereGrantedToDifferentUsers(t *testing.T) {
	t.Parallel()
	for _, movesBack := range []bool{false, true} {
		s := startTeamServer(t, "shared", noMaxHold)
		s.run(exitOK, "acquire", "k2", "--lease=250s", s.secretFlag())
		job := queueGatedJob(t, s.Server, "--also=k2"+keepByLease+s.secretFlag())
		s.AwaitMetric("ticketing_waiters", 1)
		s.move("shared", "team")
		s.run(exitOK, "keys", "free", "k2")
		job.AwaitStdout(0, "ready\n")
		if movesBack {
			s.move("team", "shared")
		}
		job.finish(0)
		job.Exits(exitOK)
		for _, key := range []string{"k", "k2"} {
			s.run(exitTimeout, "acquire", key, "--wait=0s", s.secretFlag())
		}
	}
}

func TestLockFailsIfItsKeyIsFreeAfterAChangeOfUser(t *testing.T) {
	t.Parallel()
	wantAfterReconnect(t, exitLeaseExpired, "was lost", func() gatedJob {
		s := startTeamServer(t, "shared", noMaxHold)
		job := startGatedJob(t, s.Server, keepByLease+s.secretFlag())
		s.move("shared", "team")
		s.run(exitOK, "keys", "free", "k")
		return job
	})
}

// The holder may be the job itself, so the job is kept.
func TestLockSaysThatItCannotTellTheHolderAfterAChangeOfUser(t *testing.T) {
	t.Parallel()
	wantAfterReconnect(t, exitOK, `cannot tell whether it still holds "k"`, func() gatedJob {
		s := startTeamServer(t, "shared", noMaxHold)
		job := startGatedJob(t, s.Server, keepByLease+s.secretFlag())
		s.move("shared", "team")
		s.run(exitOK, "keys", "free", "k")
		s.run(exitOK, "acquire", "k", "--lease=250s", s.secretFlag())
		return job
	})
}

func TestLockFailsIfATeamsKeyIsLost(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"", "--also=k2 --atomic"} {
		s := startTeamServer(t, "team", noMaxHold)
		job := startGatedJob(t, s.Server, flags+keepByLease+s.secretFlag())
		s.run(exitOK, "keys", "free", "k")
		s.run(exitOK, "acquire", "k", "--lease=250s", s.secretFlag())
		job.finish(0)
		job.Exits(exitLeaseExpired)
	}
}

// A new connection of the same user is no reason to take another holder for the job.
func TestLockFailsIfItsKeyIsLostAfterARestart(t *testing.T) {
	t.Parallel()
	wantAfterReconnect(t, exitLeaseExpired, "was lost", func() gatedJob {
		s := start(t, []string{noMaxHold, "STATE_DIR=" + servertest.StateDir(t)})
		job := startGatedJob(t, s, keepByLease)
		s.Signal(syscall.SIGTERM)
		s.Exits(exitOK)
		s = s.Restart()
		awaitJobConnection(t, s, "")
		servertest.StartJob(t, servertest.ClientCommand(s, nil, "keys", "free", "k")).Exits(exitOK)
		servertest.StartJob(t, servertest.ClientCommand(s, nil, "acquire", "k", "--lease=250s")).Exits(exitOK)
		return job
	})
}
