package recipes

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/servertest"
)

var (
	// tutorialStep matches a block of commands, and the block of its output if that follows.
	tutorialStep = regexp.MustCompile("```sh\n([^`]*)```\n(?:\n```text\n([^`]*)```)?")
	// shellNoise matches the prompt, and what an interactive shell says about its background jobs.
	shellNoise = regexp.MustCompile(`(?m)` + prompt + `|\[\d+\][ +-].*\n`)
	// logLine matches a line of the server's log. That is written in the background, so it can come anywhere in the output.
	logLine = regexp.MustCompile(`(?m)^time=\S+ level=.*\n`)
)

const prompt = "<prompt>"

// The tutorial's commands print what it shows, when they are typed into two terminals. That also holds on a second
// try, after the first one's server was killed.
func TestTutorial(t *testing.T) {
	t.Parallel()
	page := manual.Page(t, "tutorial.md")
	// Before Isolate, so that the go command's cache knows of these files.
	clone := builtClone(t)
	if !servertest.Isolate(t) { // the page has the usual ports
		return
	}
	steps := tutorialStep.FindAllStringSubmatch(page, -1)
	if len(steps) == 0 || len(steps) != strings.Count(page, "```sh") {
		t.Fatalf("%d of the page's blocks of commands were found", len(steps))
	}
	servers, commands := openTerminal(t, clone), openTerminal(t, clone)
	singleNode := steps[:slices.IndexFunc(steps, func(step []string) bool { return step[1] == "make cluster\n" })]
	crash := []string{"", "kill -9 SERVER\n", ""}
	for _, step := range slices.Concat(singleNode, [][]string{crash}, steps) {
		command, output := step[1], step[2]
		if before, after, found := strings.Cut(command, "SERVER"); found {
			pids := regexp.MustCompile(` pid=(\d+)`).FindStringSubmatch(servers.shell.Out.String())
			commands.run(before + pids[1] + after)
			awaitExit(t, pids[1])
			continue
		}
		if strings.HasPrefix(command, "make ") {
			servers.interrupt()
			servers.start(command)
			servers.await(output)
			continue
		}
		if before, after, found := strings.Cut(command, "PROCESS"); found {
			leader := leaderProcess(t, commands.printed(), servers.printed())
			commands.run(before + leader + after)
			awaitExit(t, leader)
			continue
		}
		servertest.Until(func() bool {
			commands.run(command)
			// A reader is slower than an election, which a try-lock does not wait for.
			return !strings.Contains(command, "--wait=0s") || commands.shows(output)
		})
		commands.await(output)
	}
	servers.interrupt()
}

// leaderProcess finds the leader in the output of `cluster status`, and its process in that of `make cluster`.
func leaderProcess(t *testing.T, status, nodes string) string {
	leader := regexp.MustCompile(`(n\d)( leads)?, term`).FindStringSubmatch(status)
	if leader == nil {
		t.Fatalf("no leader in:\n%s", status)
	}
	return regexp.MustCompile(leader[1] + `: process (\d+)`).FindStringSubmatch(nodes)[1]
}

// awaitExit waits until the process is gone. The later steps print the same if the leader lives on.
func awaitExit(t *testing.T, process string) {
	if !servertest.Until(func() bool { _, err := os.Stat("/proc/" + process); return err != nil }) {
		t.Fatalf("the leader, process %s, still runs", process)
	}
}

// builtClone returns a directory with what the Makefile needs to start servers, and with the program in bin.
func builtClone(t *testing.T) string {
	dir := t.TempDir()
	links := map[string]string{"bin/ticketing": servertest.Program(t)}
	for _, name := range []string{"Makefile", "internal/test/parts/parts.mk", "deploy/cluster/local.sh"} {
		links[name] = filepath.Join("../../..", name)
	}
	for name, target := range links {
		link := filepath.Join(dir, name)
		target, absErr := filepath.Abs(target)
		_, statErr := os.Stat(target)
		if err := errors.Join(absErr, statErr, os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(target, link)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// terminal is an interactive shell on a pseudo-terminal.
type terminal struct {
	t        *testing.T
	shell    *servertest.Job
	keyboard *servertest.Keyboard
	from     int // the offset of the last command's output
}

// openTerminal starts a shell in dir. Its make does not build the program again.
func openTerminal(t *testing.T, dir string) *terminal {
	const script = `cd "$0" && stty -echo && unset TICKETING_LEASE STATE_DIR &&
		MAX_CONNECTIONS=100 PS1="$1" exec bash --norc --noediting +o history -i`
	term := &terminal{t: t}
	term.shell, term.keyboard = servertest.StartOnTerminal(t, nil, script, dir, prompt)
	term.shell.AwaitStdout(0, prompt)
	term.run(`make() { command make --assume-old=build "$@"; }` + "\n")
	return term
}

func (term *terminal) start(lines string) {
	term.from = len(term.shell.Out.String())
	term.keyboard.Type(lines)
}

// run types the lines, and waits for the prompt after the last one.
func (term *terminal) run(lines string) {
	term.start(lines)
	at := term.from
	for range strings.Lines(lines) {
		at = term.shell.AwaitStdout(at, prompt)
	}
}

// interrupt presses Ctrl-C, and waits for the prompt.
func (term *terminal) interrupt() {
	term.start("\x03")
	term.shell.AwaitStdout(term.from, prompt)
}

func (term *terminal) printed() string {
	output := shellNoise.ReplaceAllString(term.shell.Out.String()[term.from:], "")
	return logLine.ReplaceAllString(output, "")
}

func (term *terminal) shows(output string) bool {
	return manual.Matches(output, term.printed(), `until [^"]+`, `process \d+`, `n\d (leads|follows n\d), term \d+`)
}

// await waits until the last command has printed the output.
func (term *terminal) await(output string) {
	term.t.Helper()
	if !servertest.Until(func() bool { return term.shows(output) }) {
		term.t.Fatalf("the tutorial shows:\n%s\nthe terminal shows:\n%s", output, term.printed())
	}
}
