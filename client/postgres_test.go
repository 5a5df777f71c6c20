package client_test

import (
	"bufio"
	"errors"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
)

// postgres is a PostgreSQL of the test's own, on a socket in its directory.
type postgres struct {
	bin, dir string
	as       *syscall.Credential // it refuses to run as root
}

func itoa(n int) string { return strconv.Itoa(n) }

// startPostgres skips the test when PostgreSQL is not installed.
func startPostgres(t *testing.T) *postgres {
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
	pg := &postgres{bin: filepath.Dir(found[0]), dir: dir}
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
	if out, err := pg.command("initdb", "-D", data, "-U", "test", "-A", "trust", "--no-sync").CombinedOutput(); err != nil {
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

func (pg *postgres) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(pg.bin, name), args...)
	cmd.Dir, cmd.Env = pg.dir, append(os.Environ(), "LC_ALL=C") // the test reads what it says
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: pg.as, Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (pg *postgres) psql() *exec.Cmd {
	return pg.command("psql", "-X", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-h", pg.dir, "-U", "test", "postgres")
}

// transaction is a psql that is told one statement after another.
type transaction struct {
	t   *testing.T
	in  io.WriteCloser
	out *bufio.Scanner
}

func (pg *postgres) begin(t *testing.T) *transaction {
	t.Helper()
	cmd := pg.psql()
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close()
		_ = cmd.Wait()
	})
	tx := &transaction{t, in, bufio.NewScanner(out)}
	tx.tell("BEGIN;")
	return tx
}

func (tx *transaction) tell(sql string) {
	if _, err := io.WriteString(tx.in, sql+"\n"); err != nil {
		tx.t.Error(err)
	}
}

// ask returns what a statement prints; it blocks as long as the statement does.
func (tx *transaction) ask(sql string) string {
	tx.tell(sql + "\n\\echo done")
	got := ""
	for tx.out.Scan() && tx.out.Text() != "done" {
		got += tx.out.Text() + "\n"
	}
	return got
}

// TestClient_4_FencingOrdersTransactions holds what docs/guide/fencing.md says of the
// row's lock: of two holders the older one's transaction has either committed
// before the newer one's goes on, or is rejected.
func TestClient_4_FencingOrdersTransactions(t *testing.T) {
	t.Parallel()
	docs := readFencingSQL(t)
	pg := startPostgres(t)
	runSQL(t, pg.psql(), docs.once)
	check := func(token string) string { return fill(docs.check, token) }
	blocked := func() {
		t.Helper()
		for range 1000 {
			if strings.Contains(runSQL(t, pg.psql(), "SELECT count(*) FROM pg_locks WHERE NOT granted;"), "1") {
				return
			}
			time.Sleep(5 * time.Millisecond)
		}
		t.Fatal("the second transaction was not blocked")
	}
	// The older one is first: the newer one waits for its commit.
	older, newer := pg.begin(t), pg.begin(t)
	if got := older.ask(check("1")); !strings.Contains(got, "1") {
		t.Fatalf("the first check: %q", got)
	}
	answer := make(chan string, 1)
	go func() { answer <- newer.ask(check("2")) }()
	blocked()
	older.tell("COMMIT;")
	if got := <-answer; !strings.Contains(got, "2") {
		t.Fatalf("the newer one: %q", got)
	}
	// The newer one is first: the older one waits, and is rejected.
	late := pg.begin(t)
	go func() { answer <- late.ask(check("1")) }()
	blocked()
	newer.tell("COMMIT;")
	if got := <-answer; strings.Contains(got, "1") {
		t.Fatalf("the older one: %q", got)
	}
}

// Two holders each sell one of 100. The older one has expired, and writes after the newer one has begun.
func TestClient_4_FencingLosesNoUpdate(t *testing.T) {
	t.Parallel()
	docs := readFencingSQL(t)
	pg := startPostgres(t)
	runSQL(t, pg.psql(), docs.once+accountTable)
	balance := func() string { return strings.TrimSpace(runSQL(t, pg.psql(), "SELECT balance FROM account;")) }
	const read = "SELECT balance FROM account;"
	sell := func(seen string) string { return "UPDATE account SET balance = " + strings.Fields(seen)[0] + " - 1;" }

	if !strings.Contains(docs.check, "before any read") {
		t.Fatalf("the page does not put the fence first:\n%s", docs.check)
	}
	older, newer := pg.begin(t), pg.begin(t)
	older.ask(fill(docs.check, "1"))
	older.ask(sell(older.ask(read)))
	newer.tell(fill(docs.check, "2")) // waits for the older one's commit
	seen := make(chan string)
	go func() { seen <- newer.ask("\\echo read\n" + read) }()
	older.ask("COMMIT;")
	_, value, _ := strings.Cut(<-seen, "read\n")
	newer.ask(sell(value) + "COMMIT;")
	if got := balance(); got != "98" {
		t.Errorf("two sales under the fence table leave %s of 100", got)
	}

	// A single row. Each statement is a transaction of its own.
	write := func(token, seen string) bool {
		update := strings.Replace(fill(docs.update, token), "balance - 10", strings.Fields(seen)[0]+" - 1", 1)
		return strings.Contains(runSQL(t, pg.psql(), update), "UPDATE 1")
	}
	first, second := runSQL(t, pg.psql(), fill(docs.read, "3")), runSQL(t, pg.psql(), fill(docs.read, "4"))
	if stale, fresh := write("3", first), write("4", second); stale || !fresh || balance() != "97" {
		t.Errorf("accepted: the older sale %v, the newer one %v; %s of 98 are left", stale, fresh, balance())
	}
}
