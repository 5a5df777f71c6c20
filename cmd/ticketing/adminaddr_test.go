package main

import (
	"strings"
	"testing"
)

// The commands are parsed and not run, since the default address is not the test's.
func TestAdminCommandsNameTheDefaultServer(t *testing.T) {
	t.Parallel()
	const elsewhere = "TICKETING_ADDR=lock1.invalid:5225,192.0.2.77:5225"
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
		var stderr strings.Builder
		p := &process{stderr: &stderr, environ: strings.Fields(c.environ)}
		parser, err := newParser(&cli{}, p)
		if err != nil {
			t.Fatal(err)
		}
		chosen, err := parser.Parse(strings.Fields(c.args))
		if err != nil {
			t.Fatal(err)
		}
		p.noteDefaultAdminAddr(chosen)
		if got := stderr.String(); (got != "") != c.notes || c.notes && !strings.Contains(got, "at 127.0.0.1:5280, not "+elsewhere+"; --admin-addr") {
			t.Errorf("%s ticketing %s: %q", c.environ, c.args, got)
		}
	}
}
