package recipes

import (
	"io"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/servertest"
)

// fencedStore is a database with the fence of fencing.md.
type fencedStore struct {
	session func() *exec.Cmd // its shell, which reads statements from stdin and stops at the first error
	begin   string           // begins a transaction with the page's limit on idle time, and fences it
}

func fencedPostgres(t *testing.T) fencedStore {
	sql := manual.Blocks(t, "guide/fencing.md", "Fencing in SQL", "sql")
	limit := section(t, "fencing.md", "Limit idle transactions", "pgsql")
	db := servertest.StartPostgres(t)
	createBank(t, db.Psql(), sql[0])
	return fencedStore{session: db.Psql, begin: "BEGIN;\n" + limit + sql[1]}
}

func fencedMariaDB(t *testing.T) fencedStore {
	create, fence, _ := strings.Cut(section(t, "fencing.md", "Fencing in SQL", "mysql"), ";\n")
	limit := section(t, "fencing.md", "Limit idle transactions", "mysql")
	db := startMariaDB(t)
	session := func() *exec.Cmd { return db.session("bank") }
	createBank(t, session(), create)
	return fencedStore{session: session, begin: "BEGIN;\n" + limit + fence}
}

// startHolder begins a fenced transaction that may be idle for 3 s, and sends the statements.
// The session stays open until the returned input is closed.
func (s fencedStore) startHolder(t *testing.T, token, statements string) (*servertest.Job, io.WriteCloser) {
	t.Helper()
	cmd := s.session()
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	holder := servertest.StartJob(t, cmd)
	begin := strings.NewReplacer("300", "3", ":key", "'account-1'", ":token", token).Replace(s.begin)
	if _, err := io.WriteString(input, begin+statements+"\n"); err != nil {
		t.Fatal(err)
	}
	return holder, input
}

// The page's limit on idle time rolls back a frozen holder's transfer, of which nothing commits when it continues.
// It spares a holder whose work only takes longer than the limit.
func TestIdleLimitOfAFence(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) fencedStore{"PostgreSQL": fencedPostgres, "MariaDB": fencedMariaDB} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store := start(t)

			var frozen *servertest.Job
			var rest io.WriteCloser
			servertest.Conclusive(t, func() bool { // a stall of the machine can exceed the limit before the write
				frozen, rest = store.startHolder(t, "41", "UPDATE account SET balance = -77 WHERE id = 1; SELECT 'written';")
				written := func() bool { return strings.Contains(frozen.Out.String(), "written") }
				servertest.Until(func() bool { return written() || frozen.Err.String() != "" })
				return written()
			})
			frozen.Signal(syscall.SIGSTOP)
			commit := func(statements string) string {
				holder, input := store.startHolder(t, "42", statements+"COMMIT;")
				input.Close()
				out, _ := holder.Exits(0)
				return out
			}
			commit("UPDATE account SET balance = balance - 5 WHERE id = 1; UPDATE account SET balance = balance + 5 WHERE id = 2;")
			frozen.Signal(syscall.SIGCONT)
			io.WriteString(rest, "UPDATE account SET balance = 77 WHERE id = 2; COMMIT; SELECT 'committed';\n")
			rest.Close()
			frozen.AwaitExit()
			if strings.Contains(frozen.Out.String(), "committed") {
				t.Errorf("the frozen holder printed %q, want its transaction to fail", frozen.Out)
			}
			const want = "balance -5\nbalance 5\n"
			if out := commit("SELECT CONCAT('balance ', balance) FROM account ORDER BY id;"); !strings.Contains(out, want) {
				t.Errorf("after both transfers, the accounts have %q, want %q", out, want)
			}

			const pause = "\\! sleep 1\nSELECT 1;\n" // both shells run the command, so the session is idle meanwhile
			servertest.Conclusive(t, func() bool {   // a stall of the machine can stretch a pause beyond the limit
				slow, input := store.startHolder(t, "43", strings.Repeat(pause, 4)+"COMMIT; SELECT 'committed';")
				input.Close()
				slow.AwaitExit()
				committed := strings.Contains(slow.Out.String(), "committed")
				if !committed {
					t.Logf("the slow holder printed %q and %q, want committed", slow.Out, slow.Err)
				}
				return committed
			})
		})
	}
}
