package guard

import (
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// inScript runs a line of a script on a terminal, and after it "echo next". It types Ctrl-C when the
// terminal shows cue, if there is one, and returns all that was shown. The session leader survives Ctrl-C.
func inScript(t *testing.T, s *servertest.Server, shell, line, cue string) string {
	r, keyboard := servertest.StartOnTerminal(t, s, `trap : INT; cd "$2"; HOME=$2 "$0" -c "$1"; echo "over $?"; read end`,
		shell, line+"\necho next $?", t.TempDir())
	if cue != "" {
		r.AwaitStdout(0, cue)
		keyboard.Type(ctrlC)
	}
	r.AwaitStdout(r.AwaitStdout(0, "over "), "\n")
	shown := r.Out.String()
	if !servertest.Until(func() bool { return !s.Holds("k") }) {
		t.Error("the key was not released")
	}
	keyboard.Type("\n")
	r.Exits(0)
	return shown
}

func TestCtrlCStopsAScriptAsUnderFlock(t *testing.T) {
	t.Parallel()
	need.Tool(t, "flock")
	for _, shell := range []string{"bash", "dash", "zsh"} {
		t.Run(shell, func(t *testing.T) {
			t.Parallel()
			need.Tool(t, shell)
			s := servertest.Start(t)
			for _, c := range []struct{ line, cue string }{
				{"LOCK probe stays", "ready"},
				{"LOCK probe stays </dev/null", "ready"},
				{"LOCK probe signals 1 5", "ready"},
				{"LOCK probe signals 1 0 </dev/null", "ready"},
				{"LOCK probe stays | cat", "ready"},
				{"echo | LOCK probe stays", "ready"},
				{`LOCK sh -c 'stty sane; exec probe stays' | cat`, "ready"}, // stty takes the foreground
				{`x=$(LOCK sh -c 'exec probe stays >&2')`, "ready"},
				{`LOCK bash -c 'INNER probe stays; echo next'`, "ready"},
				{`LOCK bash -c 'INNER probe stays; echo next' </dev/null`, "ready"},
			} {
				for _, locks := range []*strings.Replacer{
					strings.NewReplacer("LOCK", "flock k", "INNER", "flock inner"),
					strings.NewReplacer("LOCK", "ticketing lock k --", "INNER", "ticketing lock inner --"),
				} {
					line := locks.Replace(c.line)
					shown := inScript(t, s, shell, line, c.cue)
					if strings.Contains(shown, "next") {
						t.Errorf("%s: the script ran its next line after Ctrl-C, want it stopped; the terminal shows:\n%s", line, shown)
					}
					if want := "over 130"; !strings.Contains(shown, want) {
						t.Errorf("%s: want %q, the script's exit code after Ctrl-C; the terminal shows:\n%s", line, want, shown)
					}
				}
			}
		})
	}
}

// The script's trap runs once, and after the release.
func TestCtrlCReachesAScriptAfterTheRelease(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	for _, input := range []string{"", " </dev/null"} {
		shown := inScript(t, s, "sh", "trap 'ticketing inspect k' INT; ticketing lock k -- probe stays"+input, "ready")
		if n := strings.Count(shown, `"k" is `); n != 1 {
			t.Errorf("with redirection %q, the trap inspected the key %d times, want once; the terminal shows:\n%s", input, n, shown)
		}
		if want := `"k" is free`; !strings.Contains(shown, want) {
			t.Errorf("with redirection %q, want the trap to print %#q; the terminal shows:\n%s", input, want, shown)
		}
	}
}

func TestCtrlCStopsAScriptThatWaits(t *testing.T) {
	t.Parallel()
	need.Tool(t, "bash")
	s := servertest.Start(t)
	servertest.Run(t, 0, "acquire", "taken", "--lease=250s", "--addr="+s.Client)
	for _, line := range []string{"ticketing lock taken -- true </dev/null", "ticketing acquire taken </dev/null"} {
		if shown := inScript(t, s, "bash", line, "waiting for"); strings.Contains(shown, "next") {
			t.Errorf("%s: the script ran its next line after Ctrl-C, want it stopped; the terminal shows:\n%s", line, shown)
		}
	}
}

// A SIGINT that the terminal has not sent reaches nobody else, and leaves CMD's exit code.
func TestOnlyCtrlCStopsAScript(t *testing.T) {
	t.Parallel()
	need.Tool(t, "dash")
	s := servertest.Start(t)
	const signalLock = `trap "exit 5" INT; read -r _ _ _ lock _ </proc/$PPID/stat; kill -INT $lock; while :; do sleep 0.1; done`
	for command, want := range map[string]string{
		"exit 130": "next 130", "kill -INT $$": "next 130", "sleep 0.1; kill -INT 0": "next 130", signalLock: "next 5",
	} {
		for _, input := range []string{"", " </dev/null"} {
			line := "ticketing lock k -- sh -c '" + command + "'" + input
			if shown := inScript(t, s, "dash", line, ""); !strings.Contains(shown, want) {
				t.Errorf("%s: want the script to continue and print the exit code as %q; the terminal shows:\n%s", line, want, shown)
			}
		}
	}
}

// At a prompt there is no script to stop, so a command that handles Ctrl-C keeps its exit code.
func TestCtrlCAtAPrompt(t *testing.T) {
	t.Parallel()
	r, keyboard := servertest.StartOnTerminal(t, servertest.Start(t), `set -m; ticketing lock k -- probe signals 1 5; echo "code $?"`)
	r.AwaitStdout(0, "ready\n")
	keyboard.Type(ctrlC)
	r.AwaitStdout(0, "code 5\n")
	r.Exits(0)
}
