package recipes

import (
	"io"
	"os/exec"
	"os/user"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func TestFenceInMariaDB(t *testing.T) {
	t.Parallel()
	need.Tool(t, "mariadbd")
	need.Tool(t, "mariadb")
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	socket := "--socket=" + servertest.SocketDir(t) + "/db"
	servertest.StartJob(t, exec.Command("mariadbd", "--no-defaults", "--user="+me.Username, "--datadir="+t.TempDir(), socket,
		"--skip-networking", "--skip-grant-tables", "--innodb-log-file-size=4M", "--innodb-lock-wait-timeout=600"))
	session := func(args ...string) *exec.Cmd {
		return exec.Command("mariadb", append([]string{"--no-defaults", socket, "--skip-column-names", "--unbuffered"}, args...)...)
	}
	if !servertest.Until(func() bool { return session("-e", "CREATE DATABASE bank").Run() == nil }) {
		t.Fatal("MariaDB does not start")
	}
	begin := func(sql string) *servertest.Job { return servertest.StartJob(t, session("bank", "-e", sql)) }
	create, statements, _ := strings.Cut(section(t, "fencing.md", "Fencing in SQL", "mysql"), ";\n")
	begin(create).Exits(0)
	fence := func(key, token string) string {
		return "BEGIN;\n" + strings.NewReplacer(":key", "'"+key+"'", ":token", token).Replace(statements)
	}

	// The tokens are the same double. Some drivers send them as strings, and keys differ by case.
	const older, newer = "1800000000000000001", "1800000000000000002"
	for key, quote := range map[string]string{"k": "", "K": "'"} {
		for i, c := range []struct {
			token    string
			accepted bool
		}{{older, true}, {older, true}, {newer, true}, {older, false}, {newer, true}} {
			if out, _ := begin(fence(key, quote+c.token+quote) + "COMMIT").Exits(0); (out != "") != c.accepted {
				t.Errorf("key %s, transaction %d: %q", key, i, out)
			}
		}
	}

	// An older holder waits for the newer one's open transaction, and is then refused.
	cmd := session("bank")
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	first := servertest.StartJob(t, cmd)
	io.WriteString(input, fence("open", newer))
	first.AwaitStdout(0, newer)
	late := begin(fence("open", older) + "COMMIT")
	if !servertest.Until(func() bool {
		out, _ := session("-e", "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'").Output()
		return strings.HasSuffix(string(out), "\t1\n")
	}) {
		t.Fatal("the older holder does not wait")
	}
	io.WriteString(input, "COMMIT;\n")
	if out, _ := late.Exits(0); out != "" {
		t.Errorf("the older holder was accepted: %q", out)
	}
}
