package hoststest

import (
	"regexp"
	"testing"

	"ticketing.example/internal/test/manual"
)

const (
	addApp = "id app || useradd -U app; "
	// asJob runs a command without any variable but PATH, as cron does.
	asJob = "cd /tmp; runuser -u app -- env -i PATH=/usr/bin:/bin "
)

// Hosts 2 and 3 still run servers of their own, and host 1 is a node.
func TestAJobRunsOnceOnClientHosts(t *testing.T) {
	s := newSite(t, 1, 2, 3)
	s.run(prepare + " n1=10.0.0.1; " + applyInit + "; for n in 1 2 3; do tar -c prod/client | ssh root@10.0.0.$n tar -x; done")
	s.each(first, addApp+`systemctl start ticketing; printf '#!/bin/sh\necho reported\n' >/tmp/report; chmod 755 /tmp/report`)
	s.hosts[2].run(asJob+"ticketing ping", "^OK", "^address from the default: only jobs on this host share these locks")

	s.each(first, "umask 077; "+blocks(t, "cluster.md", "Three hosts with TLS")[2], "10.0.0.1:5225 +ok", "^address from /etc/ticketing-cli/ticketing.env$", "!warning")
	// A library reads the paths as they are, as a command does that has its address from the environment.
	s.hosts[2].run("systemd-run -qP --uid=app -p EnvironmentFile=/etc/ticketing-cli/ticketing.env ticketing ping", "10.0.0.1:5225 +ok")
	crontab := manual.Blocks(t, "guide/recipes.md", "Cron on several hosts", "crontab")[0]
	job := regexp.MustCompile(`ticketing lock .*`).FindString(crontab)
	s.hosts[2].run(asJob+job, "^reported$")
	s.each(first, asJob+"TICKETING_WAIT=0s "+job, "!reported")
	s.hosts[3].fails("cd /tmp; runuser -u deploy -- "+job, "/etc/ticketing-cli/ticketing.env: permission denied", "!reported")
}

func TestAClientHostOfASingleServer(t *testing.T) {
	h := newSite(t, 1).hosts[1]
	steps := blocks(t, "secure.md", "Secrets")
	h.run(steps[0] + `printf 'LISTEN_ADDR=0.0.0.0:5225\nAUTH_SECRET_FILE=/etc/ticketing/secrets\n' >>/etc/ticketing/ticketing.env
		systemctl start ticketing; cp /etc/ticketing/secrets .`)
	h.run(addApp+"umask 077; "+steps[1], "10.0.0.1:5225 +ok")
	h.run("systemd-run -qP --uid=app -p EnvironmentFile=/etc/ticketing-cli/ticketing.env ticketing ping", "10.0.0.1:5225 +ok")
}
