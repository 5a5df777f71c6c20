package hoststest

import (
	"strings"
	"testing"
)

// The packaged single node keeps its locks wherever it starts, and the manual's check tells where it will.
func TestStateDirOfThePackage(t *testing.T) {
	s := newSite(t, 1)
	host, check := s.hosts[1], strings.TrimSpace(blocks(t, "install.md", "Package")[1])
	host.run("systemctl start ticketing; ticketing lock k -- true")

	host.run("ticketing acquire held; systemctl kill --signal=KILL ticketing")
	host.eventually("journalctl -u ticketing | grep 'unclean shutdown'")
	host.run("journalctl -u ticketing", "all locks are restored")
	host.fails("ticketing lock held --wait=0s -- true", "timed out")
	host.run("ticketing lock k -- true")

	const unitsLimit = "may write only to /var/lib/ticketing"
	use := func(dir string) string { return "echo STATE_DIR=" + dir + " >/etc/ticketing/ticketing.env; " }
	host.run("install -d -o ticketing /srv/locks")
	before := host.run(invocation)
	for _, dir := range []string{"/srv/locks", "/var/tmp/locks", "/tmp/locks", "/dev/shm/locks"} {
		host.fails(use(dir)+check, unitsLimit)
	}
	if host.run(invocation) != before {
		t.Fatal("the service has restarted after a failed check")
	}
	host.fails(use("/var/tmp/locks") + "systemctl restart ticketing")
	host.eventually("journalctl -u ticketing | grep '" + unitsLimit + "'")

	host.run(`mkdir /etc/systemd/system/ticketing.service.d
		printf '[Service]\nReadWritePaths=/srv/locks\n' >/etc/systemd/system/ticketing.service.d/override.conf
		systemctl daemon-reload`)
	host.run(use("/srv/locks")+check, "^ok: ")
	host.run("install -D /usr/bin/ticketing /opt/new/ticketing; install -D /usr/bin/ticketing-check /opt/new/deploy/systemd/ticketing-check.sh")
	host.run("cd /opt/new; "+strings.TrimSpace(blocks(t, "upgrade.md", "Upgrade")[0]), "^ok: ")
	host.fails("cp /usr/bin/ticketing /tmp; ticketing-check /tmp/ticketing", "cannot run /tmp/ticketing")
	const dropIn = "/etc/systemd/system/ticketing.service.d/settings.conf"
	host.run(`echo MAX_WAITERS=pear >/etc/ticketing/more.env`)
	for line, bad := range map[string]string{`Environment="MAX_KEYS=a banana"`: "a banana", "EnvironmentFile=/etc/ticketing/more.env": "pear"} {
		host.fails(`printf '[Service]\n`+line+`\n' >`+dropIn+"; systemctl daemon-reload; ticketing-check", bad)
	}
	host.run(`printf '[Service]\nEnvironment=AUTH_SECRET=correct$horse\n' >`+dropIn+"; systemctl daemon-reload; ticketing-check", "^ok: ")
	host.fails(`printf '[Service]\nUser=daemon\nGroup=adm\n' >`+dropIn+"; systemctl daemon-reload; ticketing-check", "/srv/locks: permission denied")
	host.run("stat -c %U:%G /var/lib/ticketing", "daemon:adm") // a service of that user keeps its directory
	host.run("rm " + dropIn + "; systemctl daemon-reload")
	host.run("ticketing lock k --keep=1h -- true; systemctl restart ticketing")
	host.fails("ticketing lock k --wait=0s -- true", "timed out")
}

// A new file system belongs to root, until systemd gives it to the service at its start.
func TestFreshVolume(t *testing.T) {
	const mountVolume = `volume=$(mktemp -d -p /var/lib); chmod 755 $volume; mkdir -m 700 $volume/lost+found
		mkdir -p /var/lib/ticketing; mount --bind $volume /var/lib/ticketing`
	s := newSite(t, 1, 2, 3)
	s.each(first, mountVolume)
	single := s.hosts[1]
	single.run(strings.TrimSpace(blocks(t, "install.md", "Package")[1]), "^ok: ")
	single.run("ticketing lock k -- true; systemctl stop ticketing; umount /var/lib/ticketing; " + mountVolume)

	s.run(prepare+three+"; "+applyInit, allServe)
}

// systemd deletes a RuntimeDirectory with the page of holds, unless the unit preserves it.
func TestUnitThatLosesItsPage(t *testing.T) {
	host := newSite(t, 1).hosts[1]
	host.run(`mkdir /etc/systemd/system/ticketing.service.d
		printf '[Service]\nRuntimeDirectoryPreserve=no\n' >/etc/systemd/system/ticketing.service.d/override.conf
		systemctl daemon-reload; systemctl start ticketing`)
	host.run("ticketing acquire held; systemctl kill --signal=KILL ticketing")
	host.eventually("journalctl -u ticketing | grep 'unclean shutdown.*RuntimeDirectory with RuntimeDirectoryPreserve=yes'")
}
