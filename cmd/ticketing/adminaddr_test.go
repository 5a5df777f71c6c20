package main

import (
	"os"
	"strings"
	"testing"
)

const elsewhere = "TICKETING_ADDR=lock1.invalid:5225,192.0.2.77:5225"

func TestAdminCommandsNameTheDefaultServer(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		environ, args string
		notes         bool
	}{
		{elsewhere, "keys", true},
		{elsewhere, "keys deploy", true},
		{elsewhere, "status --json", true},
		{elsewhere, "connections", true},
		{elsewhere, "history", true},
		{elsewhere, "top", true},
		{elsewhere, "reload", true},
		{elsewhere, "resume", true},
		{elsewhere, "cluster status", true},
		{elsewhere, "cluster remove n3", true},
		{elsewhere, "keys --admin-addr=127.0.0.1:5280", false},
		{elsewhere + " ADMIN_ADDR=127.0.0.1:5280", "keys", false},
		{elsewhere, "serve", false},
		{elsewhere, "inspect deploy", false},
		{"", "keys", false},
		{"TICKETING_ADDR=localhost:5225", "keys", false},
		{elsewhere + ",127.0.0.1:5225", "keys", false},
	} {
		wantAdminHint(t, &process{environ: strings.Fields(c.environ)}, c.args, c.notes)
	}
}

func TestAdminHintFollowsTheHostSettings(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		file, environ, args string
		notes               bool
	}{
		{elsewhere, "", "keys", true},
		{elsewhere, "", "health", true},
		{elsewhere, "", "keys --admin-addr=127.0.0.1:5280", false},
		{elsewhere, "ADMIN_ADDR=127.0.0.1:5280", "keys", false},
		{elsewhere, "TICKETING_ADDR=localhost:5225", "keys", false},
		{"TICKETING_ADDR=localhost:5225", elsewhere, "keys", true},
		{elsewhere + ",127.0.0.1:5225\nUNKNOWN=1", "", "keys", false},
		{"no assignment", "", "keys", false},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(dir+"/ticketing.env", []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		wantAdminHint(t, &process{environ: strings.Fields(c.environ), hostDir: dir}, c.args, c.notes)
	}
}

// wantAdminHint parses a command and does not run it, since the default address is not the test's.
func wantAdminHint(t *testing.T, p *process, args string, notes bool) {
	t.Helper()
	var stderr strings.Builder
	p.stderr = &stderr
	parser, err := newParser(&cli{}, p)
	if err != nil {
		t.Fatal(err)
	}
	chosen, err := parser.Parse(strings.Fields(args))
	if err != nil {
		t.Fatal(err)
	}
	p.noteDefaultAdminAddr(chosen)
	if got := stderr.String(); (got != "") != notes || notes && !strings.Contains(got, "at 127.0.0.1:5280, not "+elsewhere+"; --admin-addr") {
		t.Errorf("%s ticketing %s: %q", p.environ, args, got)
	}
}
