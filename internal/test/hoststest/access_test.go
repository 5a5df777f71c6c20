package hoststest

import (
	"fmt"
	"regexp"
	"testing"
)

// The packaged unit has a user namespace, in which only root and the service's user have an ID.
func TestASecretProtectsTheAdminPort(t *testing.T) {
	s := newSite(t, 1)
	h := s.hosts[1]
	s.run(prepare + " n1=10.0.0.1; printf 'ADMIN_ADDR=[::]:5280\\nKEY_GROUPS=job=1h\\n' >>prod/common.env; " + applyInit)
	s.run("ticketing acquire job --lease=250s --secret-file=prod/secrets" + onlyNode)

	const remote = " --admin-addr=10.0.0.1:5280"
	s.fails("ticketing keys"+remote, "has a secret.*from other machines.*--admin-token-file", "!job")
	s.run("ticketing keys --admin-token-file=prod/read-token"+remote, "job")
	s.run("curl -sf 10.0.0.1:5280/metrics 10.0.0.1:5280/readyz", "^ticketing_ready 1", "^ready", "!job", "^ticketing_metrics_hidden 1")
	s.run(`curl -sf -H "Authorization: Bearer $(cat prod/read-token)" 10.0.0.1:5280/metrics`, `group="job"`, "^ticketing_metrics_hidden 0")

	for _, local := range []string{"127.0.0.1", "[::1]", "10.0.0.1", "[fd00::1]"} {
		at := " '--admin-addr=" + local + ":5280'"
		h.run("cd /; runuser -u deploy -- ticketing keys"+at, "job")
		h.fails("cd /; runuser -u deploy -- ticketing keys free job"+at, "needs root or the server's own user")
		h.fails("cd /; runuser -u nobody -- ticketing reload"+at, "needs root or the server's own user")
		h.run("cd /; runuser -u ticketing -- ticketing reload" + at + "; ticketing reload" + at)
	}
	h.run("systemctl reload ticketing; install -o deploy /etc/ticketing/admin-token /token")
	h.run("cd /; runuser -u deploy -- ticketing keys free job --admin-token-file=/token; ticketing keys", "^job is free")
}

// A job with a secret file survives a rotation. One that has only the old secret is cut off.
func TestOnlyAWholeCurrentSecretGetsIn(t *testing.T) {
	s := newSite(t, first...)
	s.run(prepare+three+"; cp prod/secrets old; cp old rotated; echo the-new-secret-of-this-test >new; "+applyInit, allServe)
	for _, name := range []string{"old", "rotated"} {
		s.run(`systemd-run --unit=` + name + ` --remain-after-exit --same-dir ticketing lock ` + name + ` --lease=15s --secret-file=` + name + client +
			` -- sh -c 'touch ` + name + `.locked; until [ -e finish ]; do sleep 1; done'`)
		s.eventually("[ -e " + name + ".locked ]")
	}
	s.run("cat old new >prod/secrets; "+apply, noRestart)
	s.run("cp new rotated; cp new prod/secrets; "+apply, noRestart)
	s.eventually(`[ "$(systemctl show -P ExecMainStatus old)" = 15 ]`)
	s.run("touch finish")
	s.eventually(`[ "$(systemctl show -P SubState rotated)" != running ]`)
	s.run("systemctl show -P ExecMainStatus rotated", "^0$")

	s.fails(`printf 'a\n\377random\000bytes\n' >prod/secrets; `+apply, "several lines and is not text")
	s.each(first, "cat /etc/ticketing/secrets", "^the-new-secret")
}

// A company's CA signs for applications too.
func TestAForeignCAReachesNoHost(t *testing.T) {
	s := newSite(t, first...)
	s.run(prepare+three+"; "+applyInit, allServe)
	const refusal = "could act as a member; set CLUSTER_TLS_PEER_NAMES=10.0.0.1,10.0.0.2,10.0.0.3 "
	s.fails("cat prod/clients-ca.crt >>prod/nodes-ca.crt; "+apply, refusal)
	s.each(first, "grep -c BEGIN /etc/ticketing/nodes-ca.crt", "^1$")

	s.hosts[2].write([]byte(s.run("cat prod/nodes-ca.crt")), "cat >/etc/ticketing/nodes-ca.crt")
	s.hosts[2].fails("ticketing reload", refusal)
	s.run("echo CLUSTER_TLS_PEER_NAMES=10.0.0.1,10.0.0.2,10.0.0.3 >>prod/common.env; "+apply, allServe)
}

// Ansible and the like install one host at a time, and leave the bootstrap to the operator.
func TestInstallLeavesInitToTheOperator(t *testing.T) {
	s := newSite(t, first...)
	s.run(prepare + three)
	var printed string
	for _, n := range first {
		s.run(fmt.Sprintf("tar -C prod -c n%d | ssh root@10.0.0.%[1]d tar -x", n))
		out := s.hosts[n].run(fmt.Sprint("ticketing cluster install --dir=n", n), "If the cluster is new, run ", "!bootstrap the cluster")
		printed = regexp.MustCompile(`run (ticketing .*) on one node`).FindStringSubmatch(out)[1]
	}
	n2 := s.hosts[2]
	n2.eventually("curl -s 127.0.0.1:5280/cluster | grep ready_for_init")
	n2.run("ticketing cluster install --dir=n2", "If the cluster is new, run ")
	n2.fails("ticketing health", "only for a new cluster.*recover.md")
	n2.fails("cd /; runuser -u deploy -- "+printed, "needs root or the server's own user")
	n2.run(printed, "^the cluster serves")
	s.run("ticketing acquire job --lease=250s --secret-file=prod/secrets"+client, `^\d{15}`)

	// A follower applies the admin port's rules before it forwards a change.
	s.each(first, "cd /; runuser -u deploy -- ticketing keys free job 2>&1 || true", "needs root or the server's own user")
	s.each(first, "ticketing keys", "^job ")

	s.run("echo LISTEN_ADDR=127.0.0.1:5225 >>prod/common.env; "+apply+" --dry-run", "^warning of n1, n2, n3: LISTEN_ADDR is a loopback address")
	s.fails("echo CLUSTER_ADVERTISE_CLIENT=localhost:5225 >prod/n3.env; "+apply, "CLUSTER_ADVERTISE_CLIENT")
}
