package main

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// teamServer has the users "shared" and "team", who may use all keys that begin with k.
type teamServer struct {
	*servertest.Server
	t   *testing.T
	dir string // has the secret of each user, and that of the clients
}

// startTeamServer gives the clients the secret of user.
func startTeamServer(t *testing.T, user string) teamServer {
	s := teamServer{t: t, dir: t.TempDir()}
	s.write("team", "team")
	s.write("client", user)
	users := s.write("users.toml", "[users.team]\nsecret_file = 'team'\nprefixes = ['k']\n")
	s.Server = start(t, []string{"AUTH_SECRET_FILE=" + s.write("shared", "shared"), "ACCESS_FILE=" + users})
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

// A client's id depends on its user, so only the token tells that the job still holds its key.
func TestLockKeepsItsKeyAfterAChangeOfUser(t *testing.T) {
	t.Parallel()
	s := startTeamServer(t, "shared")
	job := startGatedJob(t, s.Server, "--keep=24h "+s.secretFlag())
	s.move("shared", "team")
	job.finish(0)
	job.Exits(exitOK)
	s.run(exitTimeout, "acquire", "k", "--wait=0s", s.secretFlag())
}

func TestLockFailsIfItsKeyHasAnotherHolderAfterAChangeOfUser(t *testing.T) {
	t.Parallel()
	s := startTeamServer(t, "shared")
	job := startGatedJob(t, s.Server, "--keep=24h "+s.secretFlag())
	s.move("shared", "team")
	s.run(exitOK, "keys", "free", "k")
	s.run(exitOK, "acquire", "k", "--lease=250s", s.secretFlag())
	job.finish(0)
	job.Exits(exitLeaseExpired)
}
