package client_test

import (
	"bufio"
	"errors"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

func itoa(n int) string { return strconv.Itoa(n) }

// transaction is a psql that is told one statement after another.
type transaction struct {
	t   *testing.T
	in  io.WriteCloser
	out *bufio.Scanner
}

func begin(t *testing.T, pg *servertest.Postgres) *transaction {
	t.Helper()
	cmd := pg.Psql()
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
	pg := servertest.StartPostgres(t)
	runSQL(t, pg.Psql(), docs.once)
	check := func(token string) string { return asValue(docs.check, token) }
	blocked := func() {
		t.Helper()
		for range 1000 {
			if strings.Contains(runSQL(t, pg.Psql(), "SELECT count(*) FROM pg_locks WHERE NOT granted;"), "1") {
				return
			}
			time.Sleep(5 * time.Millisecond)
		}
		t.Fatal("the second transaction was not blocked")
	}
	// The older one is first: the newer one waits for its commit.
	older, newer := begin(t, pg), begin(t, pg)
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
	late := begin(t, pg)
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
	pg := servertest.StartPostgres(t)
	runSQL(t, pg.Psql(), docs.once+accountTable)
	balance := func() string { return strings.TrimSpace(runSQL(t, pg.Psql(), "SELECT balance FROM account;")) }
	const read = "SELECT balance FROM account;"
	sell := func(seen string) string { return "UPDATE account SET balance = " + strings.Fields(seen)[0] + " - 1;" }

	if !strings.Contains(docs.check, "before any read") {
		t.Fatalf("the page does not put the fence first:\n%s", docs.check)
	}
	older, newer := begin(t, pg), begin(t, pg)
	older.ask(asValue(docs.check, "1"))
	older.ask(sell(older.ask(read)))
	newer.tell(asValue(docs.check, "2")) // waits for the older one's commit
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
		update := strings.Replace(asValue(docs.update, token), "balance - 10", strings.Fields(seen)[0]+" - 1", 1)
		return strings.Contains(runSQL(t, pg.Psql(), update), "UPDATE 1")
	}
	first, second := runSQL(t, pg.Psql(), asValue(docs.read, "3")), runSQL(t, pg.Psql(), asValue(docs.read, "4"))
	if stale, fresh := write("3", first), write("4", second); stale || !fresh || balance() != "97" {
		t.Errorf("accepted: the older sale %v, the newer one %v; %s of 98 are left", stale, fresh, balance())
	}
}
