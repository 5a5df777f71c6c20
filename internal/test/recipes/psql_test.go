package recipes

import (
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// billingSQL is one statement, which writes a bill and then runs until the table finish has a row.
const billingSQL = `DO $$ BEGIN
	INSERT INTO bills VALUES (current_setting('application_name'));
	WHILE NOT EXISTS (SELECT FROM finish) LOOP PERFORM pg_sleep(0.05); END LOOP;
END $$;
`

// billing runs jobs on PostgreSQL, under the locks of a cluster with a secret and TLS.
type billing struct {
	t       *testing.T
	pg      *servertest.Postgres
	cluster *servertest.Cluster
	dir     string
	environ []string
}

func newBilling(t *testing.T) *billing {
	need.Tool(t, "psql")
	need.Tool(t, "pgrep")
	const secret = "AUTH_SECRET=the-secret-of-the-billing-test"
	b := &billing{t: t, pg: servertest.StartPostgres(t), dir: t.TempDir()}
	b.cluster = servertest.NewCluster(t, 3, secret, "MAX_HOLD=24h")
	ca := servertest.NewCA(t)
	for _, n := range b.cluster.Nodes {
		cert := ca.IssueFor(n.Name, time.Now().Add(-time.Minute), time.Now().Add(time.Hour), n.Host)
		n.Start("TLS_CERT_FILE="+cert.CertFile, "TLS_KEY_FILE="+cert.KeyFile)
	}
	b.cluster.AwaitLeader()
	b.environ = append(servertest.Environ(b.pg.Env()...), secret, "HOME="+b.dir,
		"TICKETING_TLS_CA="+ca.File, "TICKETING_ADDR="+strings.Join(b.cluster.ClientAddrs(), ","))
	b.query("CREATE TABLE bills (job text); CREATE TABLE finish ()")
	writeFile(t, b.dir+"/billing.sql", billingSQL)
	return b
}

func (b *billing) query(sql string) string {
	b.t.Helper()
	cmd := b.pg.Psql()
	cmd.Stdin = strings.NewReader(sql)
	out, err := cmd.CombinedOutput()
	if err != nil {
		b.t.Fatalf("%s: %v: %s", sql, err, out)
	}
	return strings.TrimSpace(string(out))
}

// start runs a command in a new session. Its bill and its connection to PostgreSQL have the given name.
func (b *billing) start(name, command string) *servertest.Job {
	cmd := exec.Command("sh", "-c", "exec "+command)
	cmd.Dir, cmd.Env = b.dir, append(slices.Clone(b.environ), "PGAPPNAME="+name)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return servertest.StartJob(b.t, cmd)
}

func (b *billing) awaitStatement(name string) {
	b.t.Helper()
	b.cluster.Until("the "+name+" statement runs", func() bool {
		return b.query("SELECT wait_event FROM pg_stat_activity WHERE application_name = '"+name+"'") == "PgSleep"
	})
}

// interrupt starts the job "first", and stops it in the middle of its statement.
func (b *billing) interrupt(command, stop string) {
	b.t.Helper()
	switch stop {
	case "timeout":
		command = strings.Replace(command, " -- ", " -- timeout -v -k 1m 1h ", 1)
	case "a lost lease":
		command = strings.Replace(command, " -- ", " --lease=8s -- ", 1)
	}
	job := b.start("first", command)
	b.awaitStatement("first")
	switch stop {
	case "Ctrl-C":
		job.Signal(syscall.SIGINT)
	case "SIGTERM":
		job.Signal(syscall.SIGTERM)
	case "timeout":
		b.signalProgram(job, "timeout", syscall.SIGALRM) // as its timer does
	case "a killed client":
		b.signalProgram(job, "psql", syscall.SIGKILL)
	case "a lost lease":
		for _, n := range b.cluster.Nodes {
			servertest.Pause(b.t, n.Pid())
			defer n.Signal(syscall.SIGCONT)
		}
	}
	job.AwaitExit()
}

// signalProgram sends a signal to the one process of a job that runs the program.
func (b *billing) signalProgram(job *servertest.Job, program string, signal syscall.Signal) {
	b.t.Helper()
	out, err := exec.Command("pgrep", "--session", strconv.Itoa(job.Cmd.Process.Pid), "--exact", program).Output()
	need.Require(b.t, err)
	pid, err := strconv.Atoi(strings.TrimSpace(string(out)))
	need.Require(b.t, err)
	need.Require(b.t, syscall.Kill(pid, signal))
}

// finish lets all statements end, returns the names of the jobs that have committed, and empties the tables.
func (b *billing) finish() string {
	b.t.Helper()
	b.query("INSERT INTO finish DEFAULT VALUES")
	b.cluster.Until("the jobs' connections are closed", func() bool {
		return b.query("SELECT count(*) FROM pg_stat_activity WHERE application_name IN ('first', 'second')") == "0"
	})
	committed := b.query("SELECT string_agg(job, ' ' ORDER BY job) FROM bills")
	b.query("TRUNCATE bills, finish")
	return committed
}

// A job that was stopped commits nothing under the next job's lock, but only if it has a single transaction.
func TestPsql(t *testing.T) {
	t.Parallel()
	b := newBilling(t)
	recipe := section(t, "containers.md", "psql", "sh")
	autocommit := strings.Replace(recipe, " --single-transaction", "", 1)
	for _, c := range []struct {
		command, committed string
		stops              []string
	}{
		{recipe, "second", []string{"Ctrl-C", "SIGTERM", "timeout", "a killed client", "a lost lease"}},
		{autocommit, "first second", []string{"SIGTERM", "timeout", "a lost lease"}},
	} {
		for _, stop := range c.stops {
			b.interrupt(c.command, stop)
			second := b.start("second", c.command)
			b.awaitStatement("second")
			if got := b.finish(); got != c.committed {
				t.Errorf("after %s, %q committed, want %q: %s", stop, got, c.committed, c.command)
			}
			second.Exits(0)
		}
	}

	// Without a transaction, the advisory lock refuses a second run until the abandoned statement has finished.
	writeFile(t, b.dir+"/billing.sql", section(t, "containers.md", "psql", "sql")+billingSQL+"CREATE INDEX CONCURRENTLY ON bills (job);")
	b.interrupt(autocommit, "SIGTERM")
	refused := b.start("second", autocommit)
	refused.AwaitStderr("the previous run is still working")
	refused.Exits(3)
	if got := b.finish(); got != "first" {
		t.Errorf("with the advisory lock, %q committed, want only the first job", got)
	}
	b.query("INSERT INTO finish DEFAULT VALUES")
	b.start("third", autocommit).Exits(0)
}
