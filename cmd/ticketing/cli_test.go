package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"ticketing.example/internal/test/need"
)

// The parser of one command gives the same help and errors as that of all commands.
func TestParserOfOneCommand(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for _, command := range []string{"lock", "acquire", "release", "inspect"} {
		if _, all := grammarFor([]string{command}).(*cli); all {
			t.Errorf("%s is parsed with all commands", command)
		}
		for _, line := range []string{
			"", "--help", "-h", "k --help", "--version", "k --wiat=1s", "k --wait=x", "k --addr", "k --listen-addr=x", "k -x", "k 1 status", "k 1 lokc",
			"TICKETING_WIAT=1s k 1", "TICKETING_WIAT=1s k", "TICKETING_ADDR=x k 1", "TICKETING_LEASE=x k", "TICKETING_KEEP=1s k\n --addr=127.0.0.1:0",
		} {
			var environ []string
			args := []string{command}
			for word := range strings.SplitSeq(line, " ") {
				if strings.HasPrefix(word, "TICKETING_") {
					environ = append(environ, word)
				} else if word != "" {
					args = append(args, word)
				}
			}
			outcome := func(grammar any) string {
				var out strings.Builder
				p := &process{stdout: &out, stderr: &out, environ: append(environ, "AUTH_SECRET_FILE=/no/such/file")} // so none connects
				err := p.runWith(t.Context(), grammar, args)
				return fmt.Sprint(out.String(), err, exitCode(err))
			}
			if one, all := outcome(grammarFor(args)), outcome(&cli{}); one != all {
				t.Errorf("%s %s:\n%s\nwant\n%s", command, line, one, all)
			}
		}
	}
}

// Every command has a heading, which names the admin port if the command connects to it.
func TestCommandGroups(t *testing.T) {
	t.Parallel()
	parser, err := newParser(&cli{}, &process{})
	if err != nil {
		t.Fatal(err)
	}
	for _, command := range parser.Model.Leaves(true) {
		group := command.ClosestGroup()
		if group == nil || commandGroups[group.Key] == "" {
			t.Errorf("%s is in none of commandGroups", command.Path())
			continue
		}
		flags := slices.Concat(command.AllFlags(true)...)
		hasFlag := slices.ContainsFunc(flags, func(flag *kong.Flag) bool { return flag.Name == "admin-addr" })
		connects := hasFlag && command.Name != "serve"
		if connects != strings.Contains(group.Title, "--admin-addr") {
			t.Errorf("%s is under %q; it connects to the admin port: %t", command.Path(), group.Title, connects)
		}
	}
}

func TestLockHelpBeginsWithItsOwnFlags(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	p := &process{stdout: &out, stderr: &out}
	if err := p.runWith(t.Context(), &cli{}, []string{"lock", "--help"}); err != nil {
		t.Fatal(err)
	}
	own, connection, _ := strings.Cut(out.String(), "\nConnection\n")
	if !strings.Contains(own, "--keep=DURATION") || !strings.Contains(connection, "--addr=HOST:PORT") {
		t.Errorf("want --keep above the heading Connection, and --addr below it:\n%s", &out)
	}
}
