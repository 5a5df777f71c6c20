package servertest

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
)

// Postgres is a temporary PostgreSQL server that listens on a Unix socket.
type Postgres struct {
	bin, dir string
	as       *syscall.Credential // PostgreSQL refuses to run as root
}

// StartPostgres starts the server, or skips the test if PostgreSQL is not installed.
func StartPostgres(t *testing.T) *Postgres {
	t.Helper()
	need.Slow(t)
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if path, err := exec.LookPath("initdb"); err == nil {
		found = append(found, path)
	}
	if len(found) == 0 {
		need.Missing(t, "PostgreSQL is not installed")
	}
	dir, err := os.MkdirTemp("/tmp", "ticketing-pg") // a short path that every user can reach: it holds a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	pg := &Postgres{bin: filepath.Dir(found[0]), dir: dir}
	if os.Getuid() == 0 {
		owner, err := user.Lookup("postgres")
		if err != nil {
			need.Missing(t, "running as root, and there is no user postgres")
		}
		uid, _ := strconv.Atoi(owner.Uid)
		gid, _ := strconv.Atoi(owner.Gid)
		pg.as = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
		if err := os.Chown(dir, uid, gid); err != nil {
			t.Fatal(err)
		}
	}
	data := filepath.Join(dir, "data")
	if out, err := pg.command("initdb", "-D", data, "-U", "test", "-A", "trust", "-E", "UTF8", "--no-sync").CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}
	server := pg.command("postgres", "-D", data, "-k", dir, "-c", "listen_addresses=", "-c", "fsync=off")
	log, err := server.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(log)
	said := ""
	for !strings.Contains(said, "ready to accept connections") {
		if !lines.Scan() {
			t.Fatalf("postgres did not start: %s", said)
		}
		said += lines.Text() + "\n"
	}
	go func() { _, _ = io.Copy(io.Discard, log) }()
	t.Cleanup(func() {
		_ = server.Process.Signal(syscall.SIGQUIT)
		_ = server.Wait()
	})
	return pg
}

func (pg *Postgres) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(pg.bin, name), args...)
	cmd.Dir, cmd.Env = pg.dir, append(os.Environ(), "LC_ALL=C") // the test parses the output
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: pg.as, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// Psql returns a psql that stops at the first error, and prints only values.
func (pg *Postgres) Psql() *exec.Cmd {
	return pg.command("psql", "-X", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-h", pg.dir, "-U", "test", "postgres")
}

// Env returns the variables that point a libpq client to the server.
func (pg *Postgres) Env() []string {
	return []string{"PGHOST=" + pg.dir, "PGUSER=test", "PGDATABASE=postgres"}
}
