package recipes

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// example is a command of a page, and the output that the page shows for it.
type example struct{ command, output string }

// examples pairs the sh blocks and the text blocks of a section, in their order.
func examples(t *testing.T, page, heading string) (all []example) {
	t.Helper()
	commands := manual.Blocks(t, page, heading, "sh")
	for i, output := range manual.Blocks(t, page, heading, "text") {
		all = append(all, example{commands[i], output})
	}
	return all
}

// shell prepares a script whose commands use the server s.
func shell(s *servertest.Server, script string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", script)
	cmd.Env = servertest.ClientCommand(s, nil).Env
	return cmd
}

// await repeats the command until it prints what the page shows, and returns that output.
func (e example) await(t *testing.T, s *servertest.Server, ignored ...string) (printed string) {
	t.Helper()
	servertest.Until(func() bool {
		out, _ := shell(s, e.command).CombinedOutput()
		printed = string(out)
		return manual.Matches(e.output, printed, ignored...)
	})
	manual.Compare(t, e.output, printed, ignored...)
	return printed
}

func TestOutputOfKeysAndHistory(t *testing.T) {
	t.Parallel()
	stuck := examples(t, "operating/stuck-lock.md", "Free a stuck lock")
	keys, free, inspect := stuck[0], stuck[1], stuck[2]
	s := servertest.Start(t, "MAX_HOLD=24h")
	start := func(script string) *servertest.Job { return servertest.StartJob(t, shell(s, script)) }
	start("ticketing lock deploy --name=ci-41 -- sleep 1.1").Exits(0) // the history omits shorter holds
	start("exec ticketing lock deploy --name=ci-42 -- sh -c 'echo held; exec sleep 600'").AwaitStdout(0, "held")
	start("ticketing lock deploy --name=ci-43 --wait=1s -- true").Exits(10)
	start("exec ticketing lock deploy --name=ci-44 --wait=1h -- true")
	start("ticketing lock nightly-report --name=web-7 --keep=10m -- true").Exits(0)

	listed := keys.await(t, s)
	inspect.await(t, s)
	examples(t, "operating/history.md", "Find out who held a key")[0].await(t, s)
	token := regexp.MustCompile(`\d{15,}`)
	printed, _ := start(token.ReplaceAllString(free.command, token.FindString(listed))).Exits(0)
	manual.Compare(t, free.output, printed)
}

func TestOutputOfAPool(t *testing.T) {
	t.Parallel()
	pool := examples(t, "operating/stuck-lock.md", "Free one slot of a pool")
	keys, free := pool[0], pool[1]
	s := servertest.Start(t, "FIRST_TOKEN=254137670966874")
	for _, name := range []string{"train-a", "train-b", "train-c"} {
		servertest.StartJob(t, shell(s, "exec ticketing lock gpu --slots=4 --name="+name+" -- sh -c 'echo held; exec sleep 600'")).AwaitStdout(0, "held")
	}
	keys.await(t, s)
	printed, _ := servertest.StartJob(t, shell(s, free.command)).Exits(0)
	manual.Compare(t, free.output, printed)
}

func TestOutputOfAJobsHistory(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, "MAX_HOLD=24h", "KEY_GROUPS=nightly-report=45m")
	run := func(arguments string) *servertest.Job {
		return servertest.StartJob(t, shell(s, "ticketing lock nightly-report --keep=10m -E 0 "+arguments))
	}
	run("--name=web-1 -- false").Exits(1)
	run("--name=web-2 -- true").Exits(0)
	run("--name=web-3 --wait=1s -- false").Exits(0)
	examples(t, "guide/debug.md", "Why did last night's job not run?")[0].await(t, s)

	printed, _ := servertest.StartJob(t, shell(s, "ticketing history nightly-report --json")).Exits(0)
	events, _, _ := strings.Cut(printed, `"jobs"`) // those repeat the latest run
	if !strings.Contains(events, `"ended": ""`) || strings.Count(events, `"kept": true`) != 1 {
		t.Errorf("want one hold in progress that is kept:\n%s", printed)
	}
}

func TestOutputOfASingleNode(t *testing.T) {
	t.Parallel()
	dir := servertest.StateDir(t)
	s := servertest.Start(t, "STATE_DIR="+dir)
	check := "STATE_DIR=" + dir + " MAX_CONNECTIONS=100 ticketing serve --check"
	example{check, manual.Blocks(t, "operating/install.md", "Package", "text")[0]}.await(t, nil)

	servertest.Run(t, 0, "acquire", "k", "--lease=250s", "--addr="+s.Client)
	s.CrashHost()
	pause := manual.Blocks(t, "operating/restart.md", "The pause", "text")[0]
	example{"ticketing status", "...\n" + pause + "...\n"}.await(t, s.Restart())
}

func TestOutputOfARecovery(t *testing.T) {
	t.Parallel()
	const page = "operating/recover.md"
	c := servertest.NewCluster(t, 3, "MAX_HOLD=24h")
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	c.StartAll()
	servertest.Conclusive(t, func() bool {
		if c.AwaitLeader() != n1 {
			c.Run("transfer", "n1")
		}
		return c.AwaitLeader() == n1
	})
	ignored := []string{`term \d+`, `\d+ \S+( \S+)? \S+ .B, \d+ %.*`} // the term; ENTRIES BEHIND and the later columns
	examples(t, "operating/monitor.md", "The members' figures")[0].await(t, n1.Server, ignored...)
	mayStop := manual.Blocks(t, "operating/upgrade.md", "Rolling restart", "sh")[1]
	c.Until("a voter may stop", func() bool { return shell(n1.Server, mayStop).Run() == nil })

	n3.Kill()
	health := examples(t, "operating/monitor.md", "Is the cluster healthy?")[0]
	health.output = strings.Replace(health.output, "\n", "\n...\n", 1) // a busy or full machine adds findings
	health.await(t, n1.Server)
	servertest.StartJob(t, shell(n1.Server, mayStop)).Exits(1)

	n2.Kill()
	lost := manual.Blocks(t, page, "Lost quorum", "text")
	example{health.command, "...\n" + lost[0]}.await(t, n1.Server)

	n1.Kill()
	inData := strings.NewReplacer("/var/lib/ticketing", n1.Data)
	printed, _ := servertest.StartJob(t, shell(nil, inData.Replace(manual.Blocks(t, page, "Lost quorum", "sh")[0]))).Exits(0)
	manual.Compare(t, inData.Replace(lost[1]), printed)
	pause := regexp.MustCompile(`granted for \S+`) // Compare ignores durations
	if shown := pause.FindString(lost[1]); shown != pause.FindString(printed) {
		t.Errorf("the manual says that no key is %s, and the program prints:\n%s", shown, printed)
	}
}

// python is a command that runs statements with a client of the server in TICKETING_ADDR.
func python(statements string) string {
	return "PYTHONPATH=" + pythonClient + ` python3 -Bc 'import os, ticketing
client = ticketing.Client(os.environ["TICKETING_ADDR"])
` + statements + "'"
}

// The call waits for another holder, and its ticket releases the key.
func TestSeparateLockAndUnlock(t *testing.T) {
	t.Parallel()
	need.Tool(t, "python3")
	s := servertest.Start(t, "MAX_HOLD=24h")
	servertest.Run(t, 0, "acquire", "report", "--lease=1s", "--addr="+s.Client)
	lock := manual.Blocks(t, "guide/migrating.md", "From Redis or Redlock", "python")[0]
	servertest.StartJob(t, shell(s, python(lock+"assert ticket.held\nticket.release()"))).Exits(0)
	if s.Holds("report") {
		t.Error("the key is still held")
	}
}
