package hoststest

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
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
	s.run(prepare+three+"; echo ADMIN_REQUIRE_TOKEN=true >>prod/common.env; "+apply, allServe)

	loop := "set +e; " + blocks(t, "upgrade.md", "Rolling restart")[1]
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
