package hoststest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// buildPackage packs this program as version 99.0.0, with the real package's script.
func (s *site) buildPackage(name string) {
	program := filepath.Join(s.t.TempDir(), "ticketing")
	build := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -X main.releaseVersion=v99.0.0", "-o", program, root+"cmd/ticketing")
	if out, err := build.CombinedOutput(); err != nil {
		s.t.Fatalf("%v: %s", err, out)
	}
	s.run(`mkdir -p deb/DEBIAN deb/usr/bin
		printf 'Package: ticketing\nVersion: 99.0.0\nArchitecture: all\nMaintainer: none\nDescription: test\n' >deb/DEBIAN/control`)
	s.put(program, "deb/usr/bin/ticketing")
	s.put(root+"release/packaging/postinstall.sh", "deb/DEBIAN/postinst")
	s.run("dpkg-deb -Znone --build deb " + name)
}

func TestUpgradeLoop(t *testing.T) {
	need.Tool(t, "dpkg-deb")
	s := newSite(t, first...)
	s.buildPackage("ticketing_VERSION_amd64.deb")
	s.run(prepare+three+"; echo ADMIN_REQUIRE_TOKEN=true >>prod/common.env; "+applyInit, allServe)

	loop := "set +e; " + blocks(t, "upgrade.md", "Upgrade the packages")[0]
	impatient := strings.Replace(loop, "timeout 60", "timeout 3", 1)
	const (
		stopsAtFirst = "^stopped at 10.0.0.2"
		installs     = "^Setting up ticketing"
		dropIn       = "/etc/systemd/system/ticketing.service.d/fault.conf"
	)
	n2 := s.hosts[2]

	// No voter may stop.
	s.hosts[3].run("systemctl stop ticketing")
	s.fails(impatient, stopsAtFirst, "!"+installs)
	s.hosts[3].run("systemctl start ticketing")
	others := s.each([]int{1, 3}, invocation)

	// The old process stays, and is ready.
	n2.run(`mkdir -p $(dirname ` + dropIn + `); printf '[Unit]\nRefuseManualStop=yes\n' >` + dropIn)
	s.fails(loop, stopsAtFirst, installs, "^ready")

	// The new process does not start.
	n2.run(`printf '[Service]\nExecStartPre=false\nRestart=no\n' >` + dropIn)
	n2.await("a run that installs", func() bool {
		s.fails(impatient, stopsAtFirst, "!^ready")
		return n2.succeeds(isStopped)
	})
	if s.each([]int{1, 3}, invocation) != others {
		t.Fatal("the loop has gone on after a failure")
	}

	n2.run("rm " + dropIn + "; systemctl daemon-reload; systemctl start ticketing")
	s.run(loop)
	s.each(first, asAdmin+"ticketing status", `^ticketing v99\.0\.0 `)
}

// The nodes keep the files that an earlier release has installed. Only the programs are replaced.
func TestAnEarlierClusterUpgradesWithNoStepByHand(t *testing.T) {
	for name, c := range map[string]struct {
		release       string
		clientSecrets string // the path in the client folder's settings
		setUp         func(*site)
	}{
		"apply":           {servertest.LastRelease, "/etc/ticketing-cli/secrets", func(s *site) { s.run(applyInit, allServe) }},
		"apply of 0.19.0": {"0.19.0", "/etc/ticketing/secrets", func(s *site) { s.run(apply, allServe) }},
		"install of 0.19.0": {"0.19.0", "/etc/ticketing/secrets", func(s *site) {
			for _, n := range first {
				s.run(fmt.Sprintf("tar -C prod -c n%d | ssh root@10.0.0.%[1]d tar -x", n))
				s.hosts[n].run(fmt.Sprintf("ticketing cluster install --dir=n%d; grep leaves_init /etc/ticketing/installed.json", n))
			}
			s.hosts[1].run("ticketing cluster init")
			s.run("for n in 1 2 3; do echo CLUSTER_JOIN=true >prod/n$n.env; done; " + prepare) // as its manual says
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, first...)
			putEverywhere := func(program string) {
				for _, m := range []*machine{s.machine, s.hosts[1], s.hosts[2], s.hosts[3]} {
					m.put(program, "/usr/bin/ticketing")
				}
			}
			putEverywhere(servertest.ReleasedProgram(t, c.release))
			s.run(prepare + three)
			c.setUp(s)
			s.run("install -D -t /etc/ticketing-cli prod/client/*")
			s.eventually("ticketing acquire job --lease=250s >token")

			putEverywhere(servertest.Program(t))
			s.run(blocks(t, "upgrade.md", "Rolling restart")[0], allServe, "^n1: restart$", "^n2: restart$", "^n3: restart$", "!bootstrap the cluster", "!^warning")
			s.each(first, "cmp /usr/bin/ticketing /proc/$(systemctl show -P MainPID ticketing)/exe; "+joins)
			s.run(apply, allServe, noRestart, "!install")
			s.fails(applyInit, "without --init")

			// The client folder is still the earlier release's copy.
			s.run("grep ="+c.clientSecrets+" /etc/ticketing-cli/ticketing.env; ticketing inspect job", "held")
			s.hosts[2].run("ticketing keys job", `\b`+strings.Fields(s.run("cat token"))[0]+`\b`)
		})
	}
}

func TestRestartKeepsTheQuorum(t *testing.T) {
	s := newSite(t, first...)
	s.run(prepare+three+"; "+applyInit, allServe)
	s.hosts[1].eventually("ticketing cluster transfer n2")
	before := s.each(first, invocation)
	s.run(apply+" --restart --dry-run", `^n1: restart\nn3: restart\nn2: restart$`)

	s.hosts[3].run("systemctl stop testssh")
	s.fails(apply+" --restart", "^n1: serves; needs a restart, but there is no quorum .*--allow-outage", noRestart)
	if after := s.each(first, invocation); after != before {
		t.Fatalf("the processes are %q, want %q", after, before)
	}
	s.hosts[3].startSSH()

	s.run("tar -C prod -c n1 | ssh root@10.0.0.1 tar -x")
	before = s.hosts[1].run(invocation)
	s.hosts[1].run("ticketing cluster install --dir=n1 --restart", "^n1: restart$", "^n1: serves")
	s.hosts[1].run(invocation, "!"+before)
}
