package guard

import (
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

const (
	ctrlC, ctrlZ, ctrlBackslash = "\x03", "\x1a", "\x1c"
)

// The command may read from the terminal and gets its signals, and afterwards
// the terminal is the shell's again.
func TestLockOnATerminal(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	program := t.TempDir() + "/no-program"
	writeFile(t, program, "\x7fELF\x00\x00")
	if err := os.Chmod(program, 0o700); err != nil {
		t.Fatal(err)
	}
	r, keyboard := servertest.StartOnTerminal(t, s, `
		trap 'echo interrupted' INT
		ticketing lock k -- probe reads; echo "code $?"
		ticketing lock k -- probe signals 2 5; echo "code $?"
		ticketing lock k -- probe stays; echo "code $?"
		read line; echo "read $line"
		ticketing lock k -- "$0"; echo "code $?"
		read line; echo "read $line"`, program)
	at := r.AwaitStdout(0, "ready\n")
	keyboard.Type("hello\n")
	at = r.AwaitStdout(at, "got hello\n")
	keyboard.Type("\x04")
	at = r.AwaitStdout(at, "code 0\n")
	at = r.AwaitStdout(at, "ready\n")
	keyboard.Type(ctrlC)
	at = r.AwaitStdout(at, "SIGINT\n")
	keyboard.Type(ctrlBackslash)
	at = r.AwaitStdout(at, "SIGQUIT\n")
	at = r.AwaitStdout(at, "interrupted\ncode 130\n")
	at = r.AwaitStdout(at, "ready\n")
	keyboard.Type(ctrlC)
	at = r.AwaitStdout(at, "interrupted\ncode 130\n")
	keyboard.Type("well\n")
	at = r.AwaitStdout(at, "read well\n")
	at = r.AwaitStdout(at, "exec format error\ncode 2\n")
	keyboard.Type("still\n")
	r.AwaitStdout(at, "read still\n")
	r.Exits(0)
	if s.Holds("k") {
		t.Error("the key was not released")
	}
}

// Ctrl-C ends the loop of an interactive shell as well.
func TestCtrlCEndsALoop(t *testing.T) {
	t.Parallel()
	need.Tool(t, "bash")
	s := servertest.Start(t)
	r, keyboard := servertest.StartOnTerminal(t, s, "export TERM=dumb HOME='"+t.TempDir()+"'; exec bash --norc --noprofile -i")
	keyboard.Type("for i in 1 2; do ticketing lock k -- probe stays; done\n")
	at := r.AwaitStdout(0, "\nready\n")
	keyboard.Type(ctrlC)
	keyboard.Type("echo over $?\n")
	r.AwaitStdout(at, "\nover 130\n")
	keyboard.Type("exit\n")
	r.Exits(0)
	if s.Holds("k") {
		t.Error("the key was not released")
	}
}

// With a neighbour in a pipeline the terminal stays with both: it is the
// neighbour that reads, and the signals reach the command all the same.
func TestLockInAPipeline(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	r, keyboard := servertest.StartOnTerminal(t, s, `
		set -m
		ticketing lock k -- probe signals 1 0 | (trap "" INT; read line; echo "$line, $(head -n 1 </dev/tty)"; cat)
		echo "code $?"`)
	keyboard.Type("neighbour reads\n")
	at := r.AwaitStdout(0, "ready, neighbour reads\n")
	keyboard.Type(ctrlC)
	at = r.AwaitStdout(at, "SIGINT\n")
	r.AwaitStdout(at, "code 0\n")
	r.Exits(0)
}

// A command that was started in the background gets the terminal when it reads
// from it and its job has the foreground.
func TestLockReadsInAPipeline(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	r, keyboard := servertest.StartOnTerminal(t, s, `
		set -m
		ticketing lock k -- probe reads | cat
		echo "code $?"`)
	at := r.AwaitStdout(0, "ready\n")
	keyboard.Type("hello\n")
	at = r.AwaitStdout(at, "got hello\n")
	keyboard.Type("\x04")
	r.AwaitStdout(at, "code 0\n")
	r.Exits(0)
}

// Ctrl-Z stops the job as the shell sees it, and fg brings the command back to
// the terminal; so it does for a job that was begun in the background.
func TestLockUnderJobControl(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	r, keyboard := servertest.StartOnTerminal(t, s, `
		set -m
		ticketing lock k -- probe reads; echo "code $?"
		read line; echo "read $line"
		fg; echo "code $?"
		ticketing lock k -- probe continues; fg
		ticketing lock k -- probe reads & wait; echo "stopped"
		fg; echo "code $?"`)
	at := r.AwaitStdout(0, "ready\n")
	keyboard.Type(ctrlZ)
	at = r.AwaitStdout(at, "code 147\n")
	keyboard.Type("meanwhile\n")
	at = r.AwaitStdout(at, "read meanwhile\n")
	keyboard.Type("back\n")
	at = r.AwaitStdout(at, "got back\n")
	keyboard.Type("\x04")
	at = r.AwaitStdout(at, "code 0\n")
	at = r.AwaitStdout(at, "ready\n")
	keyboard.Type(ctrlZ)
	at = r.AwaitStdout(at, "foreground true\n")
	at = r.AwaitStdout(at, "ready\n")
	at = r.AwaitStdout(at, "stopped\n")
	keyboard.Type("from behind\n")
	at = r.AwaitStdout(at, "got from behind\n")
	keyboard.Type("\x04")
	r.AwaitStdout(at, "code 0\n")
	r.Exits(0)
}

// awaitWitnessOf returns the pid of CMD, with which stdout begins, once the witness has joined its group.
// On a busy machine, CMD can be ready before that.
func awaitWitnessOf(t *testing.T, stdout string) int {
	t.Helper()
	pid, err := strconv.Atoi(strings.Fields(stdout)[0])
	need.Require(t, err)
	command, err := readProcess(pid)
	need.Require(t, err)
	for _, sibling := range readChildren(command.parent) {
		joined := servertest.Until(func() bool {
			group, _ := syscall.Getpgid(sibling)
			return group == pid
		})
		if !joined {
			t.Fatal("the witness stays outside CMD's group")
		}
	}
	return pid
}

// If ticketing lock stopped too, the operator's SIGCONT would continue a job whose lease nobody renews.
func TestSIGSTOPIsLeftToItsSenderAfterCtrlZ(t *testing.T) {
	t.Parallel()
	for name, action := range map[string]string{"ignored": "", "caught": ":"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, keyboard := servertest.StartOnTerminal(t, servertest.Start(t), `
				set -m
				ticketing lock k -- sh -c '
					trap "`+action+`" TSTP
					echo $$ ready
					read line || read line # a caught signal can interrupt the first
					echo "got $line"
					read line
					exit 5'
				echo "code $?"`)
			at := r.AwaitStdout(0, "ready\n")
			command := awaitWitnessOf(t, r.Out.String())
			keyboard.Type(ctrlZ + "more\n")
			at = r.AwaitStdout(at, "got more\n")
			servertest.Pause(t, command)
			time.Sleep(time.Second) // a wrong stop would have happened by now
			if strings.Contains(r.Out.String(), "code") {
				t.Fatalf("ticketing lock has stopped too: %q", r.Out.String())
			}
			need.Require(t, syscall.Kill(command, syscall.SIGCONT))
			keyboard.Type("\n")
			r.AwaitStdout(at, "code 5\n")
			r.Exits(0)
		})
	}
}

// Without a shell that could continue it, ctrl-Z stops nothing, as with any
// other program.
func TestLockWithoutJobControl(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	r, keyboard := servertest.StartOnTerminal(t, s, `exec ticketing lock k -- probe reads`)
	at := r.AwaitStdout(0, "ready\n")
	keyboard.Type(ctrlZ)
	keyboard.Type("on\n")
	r.AwaitStdout(at, "got on\n")
	keyboard.Type("\x04")
	r.Exits(0)
}
