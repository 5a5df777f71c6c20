package recipes

import (
	"os/exec"
	"os/user"
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// mariaDB is a temporary server with the empty database bank.
type mariaDB struct{ socket string }

func startMariaDB(t *testing.T) mariaDB {
	t.Helper()
	need.Tool(t, "mariadbd")
	need.Tool(t, "mariadb")
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	db := mariaDB{servertest.SocketDir(t) + "/db"}
	servertest.StartJob(t, exec.Command("mariadbd", "--no-defaults", "--user="+me.Username, "--datadir="+t.TempDir(), "--socket="+db.socket,
		"--skip-networking", "--skip-grant-tables", "--innodb-log-file-size=4M", "--innodb-lock-wait-timeout=600",
		"--innodb-flush-log-at-trx-commit=0"))
	if !servertest.Until(func() bool { return db.session("-e", "CREATE DATABASE bank").Run() == nil }) {
		t.Fatal("MariaDB does not start")
	}
	return db
}

func (db mariaDB) session(args ...string) *exec.Cmd {
	return exec.Command("mariadb", append([]string{"--no-defaults", "--socket=" + db.socket, "--skip-column-names", "--unbuffered"}, args...)...)
}

// bankOnMariaDB starts a database for a deposit service, and returns the service's variables.
func bankOnMariaDB(t *testing.T) []string {
	db := startMariaDB(t)
	create, fence, _ := strings.Cut(section(t, "fencing.md", "Fencing in SQL", "mysql"), ";\n")
	createBank(t, db.session("bank"), create)
	return []string{fenceVariable(fence), "MARIADB_SOCKET=" + db.socket,
		"SPRING_DATASOURCE_URL=jdbc:mariadb://localhost/bank?localSocket=${MARIADB_SOCKET}"}
}

// bankOnPostgres is like bankOnMariaDB.
func bankOnPostgres(t *testing.T) []string {
	db := servertest.StartPostgres(t)
	sql := manual.Blocks(t, "guide/fencing.md", "Fencing in SQL", "sql")
	createBank(t, db.Psql(), sql[0])
	return append(db.Env(), fenceVariable(sql[1]),
		"SPRING_DATASOURCE_URL=jdbc:postgresql://localhost/${PGDATABASE}?user=${PGUSER}&sslmode=disable"+
			"&socketFactory=org.newsclub.net.unix.AFUNIXSocketFactory$FactoryArg&socketFactoryArg=${PGHOST}/.s.PGSQL.5432")
}

func createBank(t *testing.T, session *exec.Cmd, createFence string) {
	t.Helper()
	session.Stdin = strings.NewReader(`
		CREATE TABLE login (id bigint PRIMARY KEY, account_id bigint);
		CREATE TABLE account (id bigint PRIMARY KEY, balance bigint, version bigint);
		INSERT INTO login VALUES (1, 1);
		INSERT INTO account VALUES (1, 0, 0), (2, 0, 0);
		CREATE SCHEMA replica; -- stands for a replica that never catches up
		CREATE TABLE replica.account AS SELECT * FROM account;
	` + createFence + `;
		INSERT INTO fence VALUES ('account-2', 9223372036854775807); -- every token is stale
	`)
	if out, err := session.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func fenceVariable(statements string) string {
	return "FENCE=" + strings.TrimSuffix(statements, ";\n")
}
