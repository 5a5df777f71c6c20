package main

import (
	"fmt"
	"strings"
	"testing"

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
