package recipes

import (
	"io"
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

func TestFenceInMariaDB(t *testing.T) {
	t.Parallel()
	session := startMariaDB(t).session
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
