package release

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// machine is a copy of this machine that runs systemd, in namespaces of its own.
// It ends with the test, and nothing of it stays.
type machine struct {
	t   *testing.T
	pid string // process ID of its systemd
}

func boot(t *testing.T) *machine {
	t.Helper()
	if os.Getuid() != 0 {
		missing(t, "only root can start a machine")
	}
	if _, err := os.Stat("/lib/systemd/systemd"); err != nil {
		missing(t, "no systemd here")
	}
	if exec.Command("findmnt", "--types", "cgroup2").Run() != nil {
		missing(t, "no cgroup2 here")
	}
	cmd, log := exec.Command("testdata/boot.sh"), &strings.Builder{}
	cmd.Stderr = log
	power, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		power.Close()
		if err := cmd.Wait(); err != nil || t.Failed() {
			t.Errorf("boot.sh: %v: %s", err, log)
		}
	})
	m := &machine{t: t}
	if _, err := fmt.Fscan(out, &m.pid); err != nil {
		t.Fatal("systemd does not start")
	}
	return m
}

// try runs a command on the machine, but not in its cgroup namespace: where cgroup2 is mounted with
// nsdelegate, a process from outside that namespace's root could start no container.
func (m *machine) try(command ...string) (string, error) {
	args := append([]string{"--target", m.pid, "--mount", "--pid", "--uts", "--ipc", "--net",
		"env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"}, command...)
	out, err := exec.Command("nsenter", args...).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (m *machine) run(command ...string) string {
	m.t.Helper()
	out, err := m.try(command...)
	if err != nil {
		journal, _ := m.try("journalctl", "--no-pager", "-n", "30")
		m.t.Fatalf("%q: %v\n%s\n%s", command, err, out, journal)
	}
	return out
}

func (m *machine) fails(command ...string) {
	m.t.Helper()
	if out, err := m.try(command...); err == nil {
		m.t.Errorf("%q succeeds: %s", command, out)
	}
}

// put copies a file to the machine.
func (m *machine) put(from, to string) {
	m.t.Helper()
	data, err := os.Open(from)
	if err != nil {
		m.t.Fatal(err)
	}
	defer data.Close()
	cmd := exec.Command("nsenter", "--target", m.pid, "--mount", "dd", "status=none", "of="+to)
	cmd.Stdin = data
	if out, err := cmd.CombinedOutput(); err != nil {
		m.t.Fatalf("%v: %s", err, out)
	}
}

// enable starts the server, which a new install must not have done.
func (m *machine) enable() {
	m.t.Helper()
	m.fails("systemctl", "is-enabled", "ticketing")
	m.fails("systemctl", "is-active", "ticketing")
	m.run("systemctl", "enable", "--now", "ticketing")
}

// works is the first thing that a new user tries.
func (m *machine) works() {
	m.t.Helper()
	if out := m.run("setpriv", "--reuid=65534", "ticketing", "lock", "hello", "--", "sh", "-c", "echo token $TICKETING_TOKEN"); !strings.HasPrefix(out, "token ") {
		m.t.Errorf("ticketing lock: %s", out)
	}
}

// hasManual checks the page that the unit names, and those of the alerts.
func (m *machine) hasManual() {
	m.t.Helper()
	m.run("test", "-s", strings.TrimPrefix(m.run("systemctl", "show", "-P", "Documentation", "ticketing"), "file:"))
	m.run("sh", "-ec", `cd /usr/share/doc/ticketing; grep -oE 'docs/[a-z/-]+[.]md' deploy/prometheus/alerts.yml | xargs setpriv --reuid=65534 head -c1`)
}

// newer makes a package of the next version of a .deb.
func newer(t *testing.T, deb string) string {
	t.Helper()
	dir := t.TempDir()
	script := `dpkg-deb -R "$0" "$1/files" && sed -i 's/^Version: .*/&+next/' "$1/files/DEBIAN/control" && dpkg-deb --root-owner-group -b "$1/files" "$1/next.deb"`
	if out, err := exec.Command("sh", "-c", script, deb, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return filepath.Join(dir, "next.deb")
}

// A .deb is installed, upgraded, removed, installed again and purged, and the
// server runs whenever it should.
func TestDebianPackage(t *testing.T) {
	deb := built(t, "*_"+debianArchitecture(t)+".deb")
	m := boot(t)
	m.put(deb, "/tmp/ticketing.deb")
	m.put(newer(t, deb), "/tmp/next.deb")

	m.run("rm", "-f", "/var/lib/man-db/auto-update") // updating man-db takes half a minute each time

	m.run("dpkg", "-i", "/tmp/ticketing.deb")
	m.enable()
	m.works()
	m.run("ticketing", "lock", "nightly", "--keep=23h", "--", "true")
	m.run("id", "ticketing")
	if out := m.run("stat", "-c", "%U %a", "/var/lib/ticketing", "/etc/ticketing/ticketing.env"); out != "ticketing 700\nroot 640" {
		t.Errorf("directories: %s", out)
	}
	m.run("man", "-w", "ticketing")
	m.hasManual()
	m.run("bash", "-c", "source /usr/share/bash-completion/completions/ticketing && complete -p ticketing")

	m.run("sh", "-c", "echo MAX_KEYS=4711 >>/etc/ticketing/ticketing.env")
	before := m.run("systemctl", "show", "-P", "MainPID", "ticketing")
	token := m.run("ticketing", "acquire", "held", "--lease=250s")
	m.run("dpkg", "-i", "/tmp/next.deb")
	if after := m.run("systemctl", "show", "-P", "MainPID", "ticketing"); after == before || after == "0" {
		t.Errorf("the server is process %s after an upgrade, and was %s", after, before)
	}
	if out := m.run("ticketing", "status"); !strings.Contains(out, "4711") {
		t.Errorf("the upgrade lost a setting:\n%s", out)
	}
	m.run("ticketing", "release", "held", token) // no lock is lost
	m.works()

	m.run("dpkg", "-r", "ticketing")
	m.fails("systemctl", "is-active", "ticketing")
	m.fails("test", "-e", "/usr/bin/ticketing")
	m.run("test", "-e", "/etc/ticketing/ticketing.env")

	m.run("dpkg", "-i", "/tmp/ticketing.deb")
	m.run("systemctl", "start", "ticketing")
	m.works()
	m.run("dpkg", "-P", "ticketing")
	m.fails("test", "-e", "/etc/ticketing")
	m.fails("test", "-e", "/var/lib/ticketing")
	m.fails("test", "-e", "/usr/share/doc/ticketing")
}

// cluster install gives the packaged service files that it can read. A file that it
// cannot read fails the documented check and the reload.
func TestPreparedNode(t *testing.T) {
	deb := built(t, "*_"+debianArchitecture(t)+".deb")
	m := boot(t)
	m.put(deb, "/tmp/ticketing.deb")
	m.run("rm", "-f", "/var/lib/man-db/auto-update")
	m.run("dpkg", "-i", "/tmp/ticketing.deb")
	const follow = `cd /tmp; umask 077; ticketing cluster prepare --dir=prod n1=127.0.0.1; ticketing cluster install --dir=prod/n1 --allow-outage`
	m.run("sh", "-ec", follow)
	m.fails("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "cat", "/etc/ticketing/secrets")
	m.run("sh", "-ec", "echo second >>/tmp/prod/secrets; "+follow)
	m.run("sh", "-ec", "echo MAX_WAITERS=5 >>/tmp/prod/common.env; "+follow)

	check := codeBlocks(t, source(t, "", "docs/operating/install.md"), "## Package", "sh")[1]
	m.run("chgrp", "root", "/etc/ticketing/secrets")
	m.fails("systemctl", "reload", "ticketing")
	m.fails("sh", "-c", check)
	if out := m.run("ticketing", "cluster", "status"); !strings.Contains(out, "permission denied") {
		t.Errorf("the status hides the failed reload:\n%s", out)
	}
	m.run("chgrp", "ticketing", "/etc/ticketing/secrets")
	m.run("systemctl", "reload", "ticketing")
	m.run("sh", "-c", check)
}

// The commands of the manual install a server from the archive.
func TestInstallFromArchive(t *testing.T) {
	m := boot(t)
	archive := built(t, "*_linux_"+debianArchitecture(t)+".tar.gz")
	m.put(archive, "/tmp/archive.tar.gz")
	steps := strings.Join(codeBlocks(t, source(t, "", "docs/operating/install.md"), "## Archive", "sh"), "")
	steps = strings.NewReplacer("sudo ", "", "ticketing_VERSION_linux_amd64.tar.gz", "archive.tar.gz",
		"ticketing_VERSION_linux_amd64", strings.TrimSuffix(filepath.Base(archive), ".tar.gz")).Replace(steps)
	m.run("sh", "-ec", "cd /tmp; PATH=$PATH:/usr/local/bin\n"+steps+"ticketing lock nightly --keep=1h -- true")
	m.hasManual()
}

// In a container without systemd, the package has the program and starts nothing.
func TestPackageScriptsWithoutSystemd(t *testing.T) {
	for _, script := range [][]string{
		{"postinstall.sh", "configure", ""}, {"preremove.sh", "remove"}, {"postremove.sh", "remove"}, // dpkg
		{"postinstall.sh", "1"}, {"preremove.sh", "0"}, {"postremove.sh", "0"}, // rpm
	} {
		cmd := exec.Command("/bin/sh", append([]string{"packaging/" + script[0]}, script[1:]...)...)
		cmd.Env = []string{"PATH=" + t.TempDir()}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v: %v\n%s", script, err, out)
		}
	}
}

// An operator may have masked the server, or start it by hand alone. Installing and upgrading work then too, and a
// server that runs is restarted.
func TestPackageScriptsWithSystemd(t *testing.T) {
	m := boot(t)
	for _, script := range []string{"postinstall.sh", "preremove.sh"} {
		m.put("packaging/"+script, "/tmp/"+script)
	}
	m.put("../deploy/systemd/ticketing.sysusers", "/usr/lib/sysusers.d/ticketing.conf")
	m.run("sh", "-c", "printf '[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n' >/usr/lib/systemd/system/ticketing.service")
	pid := func() string { return m.run("systemctl", "show", "-P", "MainPID", "ticketing") }

	m.run("systemctl", "mask", "ticketing")
	m.run("sh", "/tmp/postinstall.sh", "configure", "")
	m.run("sh", "/tmp/postinstall.sh", "configure", "1.0")
	m.run("sh", "/tmp/preremove.sh", "0")
	if now := pid(); now != "0" {
		t.Errorf("the masked server is process %s", now)
	}

	m.run("systemctl", "unmask", "ticketing")
	m.run("sh", "/tmp/postinstall.sh", "configure", "")
	m.run("sh", "/tmp/postinstall.sh", "1")
	m.enable()
	m.run("systemctl", "stop", "ticketing")
	m.run("sh", "/tmp/postinstall.sh", "configure", "1.0")
	if now := pid(); now != "0" {
		t.Errorf("the server that was stopped is process %s", now)
	}
	m.run("systemctl", "start", "ticketing")
	before := pid()
	m.run("sh", "/tmp/postinstall.sh", "configure", "1.0")
	if after := pid(); after == before || after == "0" {
		t.Errorf("the server is process %s after an upgrade, and was %s", after, before)
	}
}

// The same with an .rpm, which rpm installs on Debian too if it is forced to.
func TestRPMPackage(t *testing.T) {
	if _, err := exec.LookPath("rpm"); err != nil {
		missing(t, "no rpm here")
	}
	m := boot(t)
	architecture := map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[debianArchitecture(t)]
	m.put(built(t, "*."+architecture+".rpm"), "/tmp/ticketing.rpm")
	m.run("rpm", "--force-debian", "--nodeps", "-i", "/tmp/ticketing.rpm")
	m.enable()
	m.works()
	m.hasManual()
	m.run("rpm", "--force-debian", "--nodeps", "-U", "--replacepkgs", "/tmp/ticketing.rpm")
	m.works()
	m.run("rpm", "--force-debian", "--nodeps", "-e", "ticketing")
	m.fails("systemctl", "is-active", "ticketing")
	m.fails("systemctl", "is-enabled", "ticketing")
	m.fails("test", "-e", "/usr/bin/ticketing")
}

func debianArchitecture(t *testing.T) string {
	t.Helper()
	out, err := exec.Command("dpkg", "--print-architecture").Output()
	if err != nil {
		missing(t, "no dpkg here")
	}
	return strings.TrimSpace(string(out))
}
