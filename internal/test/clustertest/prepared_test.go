package clustertest

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// site stands for a workstation and its hosts. A host is a loopback address with a directory as its
// root, and the test is its systemd. The package's own test covers owners and the real unit.
type site struct {
	t       *testing.T
	dir     string
	network string
	servers map[string]*servertest.Server // by host
}

// hostCommands replace those that need real hosts. systemctl asks the test, and reads its exit code.
const hostCommands = `
ticketing() { "$PROGRAM" "$@"; }
runuser() { shift 3; "$@"; }
chgrp() { :; }
systemctl() { echo "@systemctl $host $1"; read -r code <&3; return "$code"; }
ssh() (
	host=${1#root@}
	root=$PWD/$host
	mkdir -p "$root/etc/ticketing"
	moved="s,\(/etc\|/var/lib\)/ticketing,$root&,g"
	[ ! -e "$root/etc/ticketing/ticketing.env" ] || sed "$moved" "$root/etc/ticketing/ticketing.env" >"$root/env"
	eval "$(printf %s "$2" | sed "s,/etc/ticketing/ticketing.env,$root/env,; $moved")"
)
`

// shell runs a script on the workstation, with the manual's addresses replaced.
func (s *site) shell(script string) (output string, err error) {
	s.t.Helper()
	cmd := exec.Command("sh", "-ec", "exec 2>&1"+hostCommands+strings.ReplaceAll(script, "10.0.0.", s.network))
	cmd.Dir, cmd.Env = s.dir, servertest.Environ("PROGRAM="+servertest.Program(s.t), "PATH="+os.Getenv("PATH"))
	codes, answer, _ := os.Pipe()
	defer codes.Close()
	defer answer.Close()
	cmd.ExtraFiles = []*os.File{codes}
	stdout, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	defer cmd.Process.Kill()
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		output += lines.Text() + "\n"
		if words := strings.Fields(lines.Text()); len(words) == 3 && words[0] == "@systemctl" {
			fmt.Fprintln(answer, s.systemctl(words[1], words[2]))
		}
	}
	return output, cmd.Wait()
}

func (s *site) systemctl(host, verb string) (code int) {
	unit := func(command string) *exec.Cmd {
		cmd := exec.Command("sh", "-c", `set -a; . "$1"; exec "$0" `+command, servertest.Program(s.t), filepath.Join(s.dir, host, "env"))
		cmd.Env = servertest.Environ("LOOPS=1")
		return cmd
	}
	switch verb {
	case "reload":
		cmd := unit(fmt.Sprint("reload --pid=", s.servers[host].Pid()))
		cmd.Run()
		return cmd.ProcessState.ExitCode()
	case "restart":
		s.servers[host].Signal(syscall.SIGTERM)
		s.servers[host].Exits(0)
	}
	s.servers[host] = servertest.StartCommand(s.t, unit("serve"))
	return 0
}

// until repeats a command, as an operator would while a leader is elected.
func (s *site) until(command string, done func(output string, err error) bool) {
	s.t.Helper()
	var output string
	var err error
	if !servertest.Until(func() bool { output, err = s.shell(command); return done(output, err) }) {
		s.t.Fatalf("%s\n%v: %s", command, err, output)
	}
}

// follow runs a step of the manual, and the commands that it prints.
func (s *site) follow(step string) (output string) {
	s.t.Helper()
	output, err := s.shell(step)
	if err != nil {
		s.t.Fatalf("%s\n%v: %s", step, err, output)
	}
	for line := range strings.Lines(output) {
		if command, ok := strings.CutPrefix(line, "  "); ok {
			again := false
			s.until(command, func(output string, err error) bool {
				changed := again && strings.Contains(output, "member") && !strings.Contains(output, "leader") // by the attempt before
				again = true
				return err == nil || changed
			})
		}
	}
	return output
}

func (s *site) awaitMembers(host string, voters int) {
	s.t.Helper()
	s.until(`ssh root@`+host+` 'set -a; . /etc/ticketing/ticketing.env; ticketing cluster status'`, func(out string, _ error) bool {
		return len(regexp.MustCompile(`(?m)^n\d +(leader|follower) .* now `).FindAllString(out, -1)) == voters &&
			strings.Count(out, ":5290") == voters && !strings.Contains(out, "mismatch")
	})
}

// blocks returns the code blocks in a section of a page for operators.
func blocks(t *testing.T, page, heading string) (all []string) {
	t.Helper()
	text, err := os.ReadFile("../../../docs/operating/" + page)
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(section, -1) {
		all = append(all, block[1])
	}
	if all == nil {
		t.Fatalf("%s has no code under %q", page, heading)
	}
	return all
}

func TestManualFromThreeNodesToTeamsAndAReplacedMember(t *testing.T) {
	t.Parallel()
	s := &site{t: t, dir: servertest.DataDir(t), network: strings.TrimSuffix(servertest.FreeNetwork(), ".") + ".", servers: map[string]*servertest.Server{}}
	s.follow(blocks(t, "cluster.md", "Three hosts with TLS")[0])
	s.awaitMembers("10.0.0.1", 3)

	teams := blocks(t, "share.md", "Set it up")
	s.follow(teams[0])
	putFile(t, s.dir, "prod/access.toml", teams[1])
	contains(t, s.follow(teams[2]), "Restart one by one")
	exits := func(command string, code int) {
		t.Helper()
		s.until(command, func(_ string, err error) bool {
			return code == 0 && err == nil || err != nil && err.Error() == fmt.Sprint("exit status ", code)
		})
	}
	billing := teams[3]
	exits(billing, 0)
	exits(strings.ReplaceAll(billing, "billing/invoices", "search/index"), 16)
	exits(strings.ReplaceAll(billing, "billing", "search"), 0)

	s.servers[s.network+"3"].Kill()
	s.follow(blocks(t, "members.md", "Replace a member")[0])
	s.awaitMembers("10.0.0.5", 3)
	if code, _ := s.servers[s.network+"5"].Get("/keys"); code != 401 {
		t.Errorf("the new member lists keys without a token: %d", code)
	}
	contains(t, s.follow(blocks(t, "secure.md", "Renew certificates")[0]), "Reload:")

	// Without the first node, the new one is needed for a quorum.
	s.servers[s.network+"1"].Kill()
	exits(strings.ReplaceAll(billing, "10.0.0.3", "10.0.0.5"), 0)
}
