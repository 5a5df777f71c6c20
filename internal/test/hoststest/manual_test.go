package hoststest

import (
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
)

var first = []int{1, 2, 3}

const (
	client    = " --addr=10.0.0.1:5225,10.0.0.2:5225,10.0.0.3:5225,10.0.0.5:5225 --tls-ca=prod/clients-ca.crt"
	allServe  = `(?s)^n1: serves with the wanted files.*^n2: serves with the wanted files.*^n3: serves with the wanted files`
	noRestart = "!: restart"
	whoLeads  = `as (leader|follower)|through n\d`
	joins     = "grep -x CLUSTER_JOIN=true /etc/ticketing/ticketing.env"
)

// The stages build on each other, and one job holds its lock through all of them.
func TestManual(t *testing.T) {
	s := newSite(t, 1, 2, 3, 5)
	setUp := blocks(t, "cluster.md", "Three hosts with TLS")
	manual.Compare(t, setUp[1], s.run(setUp[0], allServe, "!may still work", noRestart), whoLeads)
	s.each(first, "systemctl is-enabled ticketing; "+joins)
	s.run(`cp prod/secrets job.secret; systemd-run --unit=job --remain-after-exit --same-dir ticketing lock job --lease=90s --secret-file=job.secret` + client +
		` -- sh -c 'echo $TICKETING_TOKEN >token; until [ -e finish ]; do sleep 1; done'`)
	s.eventually("[ -s token ]")
	before := s.each(first, invocation)
	s.run(apply+" --ssh-user=deploy", allServe, noRestart, "!install")
	if s.each(first, invocation) != before {
		t.Fatal("a node has restarted without a change")
	}

	for _, stage := range []func(*site){
		(*site).addTeams, (*site).rotateSecret, (*site).changeSetting, (*site).failRestart, (*site).loseNode,
		(*site).interrupt, (*site).goBackInTime, (*site).replaceMember,
	} {
		stage(s)
		s.run("systemctl show -P SubState job", "^running$")
	}
	s.run(blocks(t, "certificates.md", "Renew certificates")[0], allServe, "install n1-server.crt", noRestart)

	s.hosts[1].run("systemctl stop ticketing") // now the new member is needed for a quorum
	s.eventually(`ssh root@10.0.0.5 '` + asAdmin + `ticketing keys job' | grep -w "$(cat token)"`)
	s.run("touch finish")
	s.eventually(`[ "$(systemctl show -P SubState job)" != running ]`)
	s.run("systemctl show -P ExecMainStatus job", "^0$")
}

func (s *site) addTeams() {
	teams := blocks(s.t, "share.md", "Set it up")
	s.run(teams[0])
	s.write([]byte(teams[1]), "cat >prod/access.toml")
	s.run(`cp -a prod typos; sed -i 's,quotas."billing/",quotas."biling/",' typos/access.toml; cp typos/admin-token typos/search.secret
		ticketing cluster apply --dir=typos --dry-run`, `^warning of n1, n2, n3: .*no user can reach.*biling/`, `^warning of n1, n2, n3: the admin token is also a secret.*search`,
		`^n1: restart for ACCESS_FILE, ADMIN_REQUIRE_TOKEN$`)
	s.each(first, "[ ! -e /etc/ticketing/access.toml ]")

	s.run(teams[2], allServe)
	s.eventually(teams[3])
	s.eventually(strings.ReplaceAll(teams[3], "billing", "search"))
	s.eventually(strings.TrimSpace(strings.ReplaceAll(teams[3], "billing/invoices", "search/index")) + " && false || [ $? = 16 ]")
	s.hosts[1].fails("ticketing keys", "requires the admin token")
}

func (s *site) rotateSecret() {
	s.run("cp prod/secrets leaked; head -c 24 /dev/urandom | base64 >new; cat leaked new >prod/secrets; "+apply, allServe, noRestart)
	s.run("cat new leaked >prod/secrets; "+apply+"; cp new job.secret", allServe, noRestart)

	// The files are on one node already, and were never loaded. prepare has run twice.
	s.run("cp new prod/secrets; " + prepare + "; " + prepare + "; ssh root@10.0.0.2 'cat >/etc/ticketing/secrets' <new")
	if !s.accepts(2, "leaked") {
		s.t.Fatal("the test cannot tell which secrets a node accepts")
	}
	s.run(apply, allServe, noRestart, "!"+strings.ReplaceAll(s.run("cat new"), "+", `\+`))
	for _, n := range first {
		if s.accepts(n, "leaked") || !s.accepts(n, "new") {
			s.t.Fatalf("n%d has the wrong secrets", n)
		}
	}

	// A token is read only at startup, and a copy may have an old modification time.
	s.run("echo another-token >prod/admin-token; ssh root@10.0.0.2 'cat >/etc/ticketing/admin-token; touch -d yesterday /etc/ticketing/admin-token' <prod/admin-token")
	s.run(apply, allServe, "^n1: restart for admin-token$", "^n2: restart for admin-token$", "!another-token")
	s.each(first, asAdmin+"ticketing status")
}

func (s *site) changeSetting() {
	s.run(blocks(s.t, "cluster.md", "Change settings")[0], allServe)
	s.each(first, asAdmin+"ticketing status", `^connections +\d+ +4096 `)

	// An edit on a node is undone, whether or not it was loaded.
	s.hosts[2].run("echo MAX_HOLD=48h >>/etc/ticketing/ticketing.env; systemctl restart ticketing; sed -i '$d' /etc/ticketing/ticketing.env")
	s.hosts[2].eventually(asAdmin + "ticketing status | grep ', serving,'")
	s.hosts[3].run("echo MAX_HOLD=48h >>/etc/ticketing/ticketing.env; echo mine >/etc/ticketing/notes")
	s.run(apply, allServe, "^n2: restart for MAX_HOLD$", "!^n[13]: restart")
	s.hosts[3].run("cat /etc/ticketing/{ticketing.env,notes}", "!48h", "^mine$")
}

// A port is in use on every host, and a team loses its access in the same run.
func (s *site) failRestart() {
	for _, n := range first {
		s.hosts[n].occupy(8080)
	}
	before := strings.Fields(s.each(first, invocation))
	s.run(`cp prod/common.env good.env; echo HTTP_ADDR=0.0.0.0:8080 >>prod/common.env; mv prod/search.secret .
		sed -i '/users.search/,/max_connections/d; /quotas."search/,/waiters/d' prod/access.toml`)
	s.fails(apply, `^n\d: serves; the restart failed, so it runs with the previous settings: .*HTTP_ADDR.*in use`, `not tried after the failure of n\d`)
	restarted := 0
	for i, n := range first {
		if s.hosts[n].run(invocation) != before[i] {
			restarted++
		}
		if s.accepts(n, "search.secret") || !s.accepts(n, "prod/billing.secret") {
			s.t.Errorf("n%d has the wrong teams", n)
		}
	}
	if restarted != 1 {
		s.t.Fatalf("%d nodes have restarted", restarted)
	}
	s.each(first, "cat /etc/ticketing/ticketing.env", "!8080", "^CLUSTER_JOIN=true$")
	s.run("cp good.env prod/common.env; "+apply, allServe, noRestart)
	s.each(first, "ls /etc/ticketing", "!search.secret", "^billing.secret$")
	s.hosts[3].run("ls /etc/ticketing/notes")

	// What only a node can know fails its check, and nothing of it is replaced.
	s.run("echo HISTORY_LOG=/root/history >prod/n2.env; echo second >>prod/billing.secret")
	s.hosts[2].run("chmod 700 /root")
	s.fails(apply, "^n2: serves; unchanged, because its check failed: .*HISTORY_LOG", "^not known to be up to date, .* may still work on: n2$")
	s.hosts[2].run("cat /etc/ticketing/billing.secret", "!second")
	s.hosts[1].run("cat /etc/ticketing/billing.secret", "second")
	s.run("rm prod/n2.env; "+apply, allServe)
}

func (s *site) loseNode() {
	s.hosts[2].run("systemctl stop ticketing testssh")
	s.fails(apply, "^n2: unreachable: .*refused")
	before := s.each([]int{1, 3}, invocation)
	s.run("echo MAX_WAITERS=100 >>prod/common.env; sed -i /second/d prod/billing.secret; echo second >second")
	s.fails(apply, `^n1: serves; needs a restart for MAX_WAITERS, but there is no quorum .*--allow-outage`, "^not known to be up to date, .* may still work on: n2$")
	if s.each([]int{1, 3}, invocation) != before || s.accepts(1, "second") || s.accepts(3, "second") {
		s.t.Fatal("a node has restarted, or has not reloaded")
	}
	s.run("tar -C prod -c n1 | ssh root@10.0.0.1 tar -x")
	s.hosts[1].fails("ticketing cluster install --dir=n1", "no quorum while n1 restarts")
	s.hosts[2].startSSH()
	s.run(apply, allServe, "^n2: start$")
}

// applyUntilHeld starts a run, and returns the host whose restart it is waiting for. The restart
// goes on when /run/hold is removed there.
func (s *site) applyUntilHeld(command string) (held *machine) {
	s.each(first, `mkdir -p /etc/systemd/system/ticketing.service.d; touch /run/hold; rm -f /run/held
		printf '[Service]\nExecStartPre=+sh -c "touch /run/held; while [ -e /run/hold ]; do sleep 0.1; done"\n' >/etc/systemd/system/ticketing.service.d/hold.conf
		systemctl daemon-reload`)
	s.run("systemctl reset-failed; systemd-run --unit=apply --same-dir -E HOME " + command + " --timeout=5m")
	s.await("a restart", func() bool {
		for _, n := range first {
			if s.hosts[n].succeeds("[ -e /run/held ]") {
				held = s.hosts[n]
			}
		}
		return held != nil
	})
	return held
}

func (s *site) interrupt() {
	s.run("echo MAX_WAITERS=200 >>prod/common.env")
	held := s.applyUntilHeld(apply)
	s.fails(apply, "another cluster apply or prepare is using prod")
	s.fails("cp -a prod copy; ticketing cluster apply --dir=copy", "another cluster apply or install is running there; nothing was changed")
	s.eventually("journalctl -u apply | grep 'waiting for systemctl restart'")

	s.run("systemctl kill --signal=KILL apply")
	s.each(first, "rm /run/hold")
	s.run(apply, allServe, "!^n"+strings.TrimPrefix(held.name, "host ")+": restart")
	s.each(first, `tr '\0' '\n' </proc/$(systemctl show -P MainPID ticketing)/environ`, "^MAX_WAITERS=200$")
}

func (s *site) goBackInTime() {
	s.run("cp -a prod backup; echo third >>prod/billing.secret; " + apply)
	const state = "cat /etc/ticketing/*; " + invocation
	before := s.each(first, state)
	s.fails("ticketing cluster apply --dir=backup", `n1 has revision \d+, which is later.*--allow-rollback`)
	s.fails("echo fourth >>backup/secrets; ticketing cluster apply --dir=backup", `n1 has revision \d+ of another copy.*--allow-rollback`)
	s.fails("ticketing cluster prepare --dir=other"+three+"; ticketing cluster apply --dir=other", "n1 has another CA.*--allow-rollback")
	s.hosts[1].fails("ticketing cluster install --dir=n1", "which is later")
	if s.each(first, state) != before {
		s.t.Fatal("a node has changed")
	}
	s.run("ticketing cluster apply --dir=backup --allow-rollback; rm -r prod; mv backup prod", allServe)
}

func (s *site) replaceMember() {
	s.hosts[3].run("systemctl stop ticketing testssh")
	replacement := blocks(s.t, "members.md", "Replace a member")
	commands := strings.Split(replacement[0], "\n")
	s.run(commands[0] + "; " + commands[0] + "; cp -a prod pending")
	s.run(commands[1]+" --dry-run", `(?s)^n3: remove the member.*^n3: add the member.*^n3: start$`)
	manual.Compare(s.t, replacement[1], s.run(commands[1], allServe), whoLeads)
	s.run("install -D -t /etc/ticketing-cli prod/client/*")
	s.eventually(strings.TrimSpace(replacement[2]))
	s.hosts[5].fails("ticketing keys", "requires the admin token")
	s.run("ticketing cluster apply --dir=pending", allServe, "!remove the member")

	// A member that the directory does not list stays.
	s.hosts[1].eventually(asAdmin + "ticketing cluster add n9 --peer=10.0.0.9:5290 --client=10.0.0.9:5225 || true; ticketing cluster status | grep ^n9")
	s.fails(apply, "^n9: a member that the directory does not list")
	s.hosts[1].run(asAdmin+"ticketing cluster status", "^n9 ")
	s.hosts[1].eventually(asAdmin + "ticketing cluster remove n9 2>&1 | grep 'is not a member'")
}
