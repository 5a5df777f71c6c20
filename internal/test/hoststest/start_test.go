package hoststest

import (
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/servertest"
)

func TestFirstStartAndLostData(t *testing.T) {
	s := newSite(t, 1, 2, 3)
	// The directory has come through Git or from Windows, and is edited before all nodes have started.
	s.run(prepare + " n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.9")
	s.fails(applyInit, "^n3: unreachable", "n3 did not. Nothing was changed")
	s.run(prepare + " --remove=n3 n3=10.0.0.3; echo MAX_WAITERS=7 >>prod/common.env; " + prepare + "; chmod -R a+rwX prod")
	s.run(applyInit+" --dry-run", "^n1: start$", "^n3: start$")
	s.each(first, isStopped+"; ls /etc/ticketing", `\Ainactive\nticketing.env\z`)
	s.hosts[3].occupy(5270)
	s.fails(applyInit, "^n3: stopped; the start failed, and it stays stopped: .*in use", "^n1: not ready; the cluster bootstraps once all of n1, n2, n3 run", "again with --init$")
	s.hosts[3].run(isStopped + "; systemctl stop squatter")
	s.run("echo CLUSTER_LISTEN=0.0.0.0:5291 >>prod/common.env; "+applyInit, allServe)
	s.each(first, "systemctl is-enabled ticketing")
	s.checkModes()
	s.run("stat -c %a prod prod/*-ca.key", `\A700\n600\n600\z`)

	// One member loses its disk, and is replaced on the same host.
	s.hosts[3].run(wipe)
	s.fails(apply, "^n3: stopped; its data directory is empty.*members.md")
	s.hosts[3].run(isStopped)
	s.run(prepare+" --remove=n3 n3=10.0.0.3; "+apply, allServe)

	// A replacement must not start with the data of the member that it replaces.
	s.fails(prepare+" --remove=n2 n2=10.0.0.2; "+apply, "^n2: remove the member", "^n2: .*its data is not that of a member", "!add the member")
	s.hosts[2].run("ls /var/lib/ticketing/snap/*.snap; " + wipe)
	s.run(apply, allServe, "!remove the member")

	// The quorum is lost, and recovered from n1. n3 keeps its name, and n2 does not.
	s.each([]int{2, 3}, wipe)
	s.hosts[1].eventually("ticketing cluster status | grep 'quorum lost'")
	s.fails(apply, "^n1: not ready; the quorum is lost .*recover.md")
	s.hosts[1].run("systemctl stop ticketing; " + manual.Blocks(t, "operating/recover.md", "Lost quorum", "sh")[0])
	s.run(prepare+" --remove=n2 n4=10.0.0.2; "+apply, "^n2: remove the member", "^n3: serves", "^n4: serves")

	// All data is lost. Either the directory or the nodes remember that there was a cluster.
	s.each(first, wipe)
	s.run(`cp -a prod forgetful; sed -i '/"bootstrapped"/s/true/false/' forgetful/prepared.json`)
	s.hosts[1].run("rm /etc/ticketing/secrets; systemctl start ticketing || true") // systemd tries until the file is back
	s.fails("ticketing cluster apply --dir=forgetful", "^n1: stopped; .*second cluster.*recover.md", "!: start$")
	s.each(first, isStopped)
	s.each(first, "rm -r /etc/ticketing")
	s.fails(apply, "^n1: stopped; .*second cluster.*recover.md", "!: start$")
	s.run("tar -C prod -c n1 | ssh root@10.0.0.1 tar -x")
	s.hosts[1].fails("ticketing cluster install --dir=n1", "second cluster")
	s.each(first, isStopped+"; [ ! -e /var/lib/ticketing/wal ]")

	s.each(first, "rm /etc/ticketing/installed.json")
	s.run("rm -r prod/prepared.json prod/n? prod/client; echo FIRST_TOKEN=100000000 >>prod/common.env; "+prepare+three+"; "+applyInit, allServe)
	s.eventually("ticketing acquire k --secret-file=prod/secrets" + client + " >granted")
	s.run(`read -r token _ <granted; [ "$token" -gt 100000000 ]; [ "$token" -lt $((100000000 + (1 << 24))) ]`)
	s.run(apply, allServe, noRestart)
}

func (s *site) checkModes() {
	s.t.Helper()
	s.each(first, `cd /etc/ticketing; stat -c '%U:%G %a' . ticketing.env secrets n?.key installed.json`,
		`\Aroot:ticketing 750\n(root:ticketing 640\n){3}root:ticketing 600\z`)
}

// Release 0.4.0 has written the directory, and the nodes are installed by hand.
func TestTakeOver(t *testing.T) {
	s := newSite(t, 1, 2, 3)
	previous := servertest.ReleasedProgram(t, "0.4.0")
	s.put(previous, "/tmp/ticketing")
	s.run("/tmp/" + prepare + three)
	s.run(`chmod -R a+rwX prod; for n in 1 2 3; do tar -C prod/n$n -cf - . |
		ssh root@10.0.0.$n 'tar -C /etc/ticketing -xof - && chgrp -R ticketing /etc/ticketing && systemctl enable --now ticketing'; done`)
	s.hosts[1].run("ticketing cluster init")
	s.fails(applyInit, "known to n1.*Nothing was changed")
	s.each(first, "stat -c %a /etc/ticketing/ticketing.env", "666")

	// A member that apply has never seen is replaced by hand, on the same host.
	s.run(prepare + " --remove=n3 n3=10.0.0.3")
	s.each(first, `until ticketing status | grep ', serving,'; do sleep 0.1; done`)
	s.hosts[3].run(wipe)
	s.hosts[1].eventually("ticketing cluster remove n3 2>&1 | grep 'is not a member'")
	s.hosts[1].eventually("ticketing cluster add n3 --peer=10.0.0.3:5290 --client=10.0.0.3:5225 || true; ticketing cluster status | grep ^n3")
	s.run("tar -C prod/n3 -cf - . | ssh root@10.0.0.3 'tar -C /etc/ticketing -xof - && chgrp -R ticketing /etc/ticketing && systemctl start ticketing'")
	s.hosts[3].eventually("ticketing status | grep ', serving,'")
	s.run(apply, allServe, noRestart, "!remove the member")
	s.each(first, joins)
	s.checkModes()
	s.run(apply, allServe, noRestart)

	s.hosts[1].eventually("ticketing cluster transfer n3")
	s.run(prepare+" --remove=n3; "+apply, "^n3: remove the member")
	s.fails("echo MAX_WAITERS=5 >>prod/common.env; "+apply, "a cluster of 2 has no quorum while n. restarts.*--allow-outage", "!^n.: restart")
	s.run(apply+" --allow-outage", "^n1: restart for MAX_WAITERS; outage: a cluster of 2")
}

func TestInterruptedRestarts(t *testing.T) {
	s := newSite(t, 1, 2, 3)
	applyEnded := `[ "$(systemctl show -P ActiveState apply)" = failed ]`

	// The first run ends before it has seen the cluster.
	s.run(prepare + three + "; cp prod/common.env good.env")
	s.applyUntilHeld(applyInit)
	s.run("systemctl kill --signal=KILL apply")
	s.each(first, "rm /run/hold")
	s.fails(apply, "again with --init")
	s.run(applyInit, allServe, noRestart)
	s.each(first, joins)

	// The network fails, so that neither end sees the connection close.
	s.run("echo MAX_WAITERS=5 >>prod/common.env")
	held := s.applyUntilHeld(apply)
	link := "ip link set to" + strings.TrimPrefix(held.name, "host ")
	s.run(link + " down")
	s.eventually(applyEnded)
	s.eventually("journalctl -u apply | grep 'unreachable: connection lost'")
	s.run(link + " up")
	s.each(first, "rm /run/hold")
	s.eventually("ssh root@10.0.0." + strings.TrimPrefix(held.name, "host ") + " true")
	s.run(apply, allServe)

	// The command on the node is killed, and leaves a member with settings that cannot work.
	for _, n := range first {
		s.hosts[n].occupy(8080)
	}
	s.run("echo HTTP_ADDR=0.0.0.0:8080 >>prod/common.env")
	held = s.applyUntilHeld(apply)
	held.run("systemctl kill --signal=KILL testssh")
	s.eventually(applyEnded)
	s.each(first, "rm /run/hold")
	held.startSSH()
	s.fails(apply, `^n\d: serves; the restart failed, so it runs with the previous settings: .*in use`, "!^n.: (stopped|not ready);")

	// With a new setting, n1 starts and reaches no peer. The admin token is replaced in the same run.
	s.hosts[1].run(`printf '[Service]\nExecStartPre=\nExecStartPre=+sh /root/routes\n' >/etc/systemd/system/ticketing.service.d/routes.conf; systemctl daemon-reload
		echo 'ip route flush type unreachable; [ "$LOOPS" != 2 ] || for n in 2 3; do ip route add unreachable 10.0.0.$n; done' >routes`)
	s.run("cp good.env prod/common.env; echo MAX_WAITERS=5 >>prod/common.env; echo LOOPS=2 >prod/n1.env; cp prod/admin-token old; echo new >prod/admin-token")
	s.fails(apply+" --timeout=30s", "^n1: waiting until it is ready", "^n1: serves; the restart failed, so it runs with the previous settings: not ready after 30s")
	s.run("ssh root@10.0.0.1 'cat >old' <old")
	s.hosts[1].fails("ticketing reload --admin-token-file=old", "the bearer token is wrong")
	s.run("rm prod/n1.env; "+apply, allServe, "!^n1: restart")
}

// n1 has an IPv4 name, and reaches its peers over IPv6.
func TestImportAndInstallHostByHost(t *testing.T) {
	s := newSite(t, 1, 2, 3)
	s.hosts[1].run("systemctl enable --now ticketing")
	token := s.hosts[1].run("ticketing acquire held --lease=250s")
	s.run(`echo '10.0.0.1 one.test' >/etc/hosts; sed -i 's/^10.0.0.1,/one.test,&/' .ssh/known_hosts; ` + prepare + " n1=one.test,10.0.0.1 'n2=[fd00::2]' n3=fd00::3")
	s.fails(apply+" --dry-run", "^n1: .*a single server runs here")
	const advisesImport = "Nothing was changed.*without --init.*import.md"
	s.fails(applyInit, "^n1: .*a single server runs here", advisesImport, "!with --init")
	s.hosts[1].run("systemctl stop ticketing")
	s.fails(applyInit, "^n1: .*cluster import", advisesImport, "!with --init")
	s.run(apply+" --no-start", "^n1: has the files, and is not started$", "!is in memory")
	s.each(first, isStopped)
	s.hosts[1].run(blocks(t, "import.md", "Import")[0])
	s.run(prepare + "; tar -C prod -c n1 n2 | tee folders | ssh root@10.0.0.1 tar -x; ssh root@10.0.0.2 tar -x <folders")
	s.hosts[1].run("ticketing cluster install --dir=n1", "^n1: serves")
	s.hosts[2].run("ticketing cluster install --dir=n2", "^n2: serves") // n2 is empty, and the cluster waits for it
	s.run(apply, allServe)
	s.each(first, joins)
	s.hosts[2].eventually("ticketing keys held | grep -w " + token)

	install := func(patterns ...string) {
		t.Helper()
		s.run(prepare + `; for n in 1 2 3; do tar -C prod/n$n -c . | ssh root@10.0.0.$n 'rm -rf n1; mkdir n1; tar -C n1 -x; chmod -R a+rwX n1'; done`)
		s.each(first, blocks(t, "without-apply.md", "With Ansible or the like")[0], patterns...)
	}
	s.run("echo MAX_WAITERS=5 >>prod/common.env")
	install("restart for MAX_WAITERS", "serves with the wanted files", `!in DNS yet \(55s\)`)
	install(noRestart, "serves with the wanted files")
	s.checkModes()
	s.each(first, "systemctl stop ticketing")
	install(": start$")

	s.each(first, wipe+"; rm -r /etc/ticketing; systemctl disable ticketing")
	s.run("rm -r prod; " + prepare + three)
	install(": start$")
	s.each(first, "systemctl is-enabled ticketing")
	s.hosts[3].run("ticketing cluster init")
	s.eventually("ticketing acquire k --secret-file=prod/secrets" + client)

	// No run has seen that cluster, and its nodes lose their data. The second run finds them all waiting.
	s.each(first, wipe)
	const leftToYou = "again with --init.*recover.md"
	s.fails(apply+" --dry-run", leftToYou)
	s.fails(apply, leftToYou, "!bootstrap the cluster")
	s.hosts[1].eventually("curl -s 127.0.0.1:5280/cluster | grep ready_for_init")
	s.fails(apply, leftToYou, "!bootstrap the cluster", "!waiting:")
	s.hosts[1].run("ticketing cluster init")
	s.run(apply, allServe)
}

// CI applies a checkout, and commits nothing. Then all hosts are rebuilt, so no record of the cluster is left.
func TestOnlyAnOrderBootstraps(t *testing.T) {
	s := newSite(t, first...)
	const checkOut = "rm -r prod; cp -a committed prod; "
	s.run(prepare+three+"; cp -a prod committed", "add --init")
	s.run(applyInit, allServe, "bootstrap the cluster")
	s.each(first, joins)

	const state = "cat /etc/ticketing/*; " + invocation
	before := s.each(first, state)
	s.fails(applyInit, "known to the directory, n1, n2, n3. Nothing was changed. Run this without --init")
	s.fails(checkOut+"echo MAX_WAITERS=5 >>prod/common.env; "+applyInit, "known to n1, n2, n3. Nothing was changed")
	s.run("diff -r -x common.env committed prod")
	if s.each(first, state) != before {
		t.Fatal("a refused --init has changed a node")
	}
	s.run(checkOut+apply, allServe, noRestart)

	s.each(first, wipe+"; rm -r /etc/ticketing")
	const namesBoth = "again with --init.*recover.md"
	s.fails(checkOut+apply, "^n1: start$", "^n3: not ready; it has no data", namesBoth)
	s.each(first, "until curl -s 127.0.0.1:5280/cluster | grep ready_for_init; do sleep 0.1; done")
	s.run(checkOut+apply+" || echo exit $?", namesBoth, "^exit 1$", "!bootstrap the cluster")

	// Release 0.19.0 takes empty hosts for new ones, so the hosts refuse its order.
	s.put(servertest.ReleasedProgram(t, "0.19.0"), "/tmp/ticketing")
	s.fails(checkOut+"/tmp/"+apply+" --timeout=3s --allow-rollback", "only cluster apply --init bootstraps a cluster")
	for _, n := range first {
		s.hosts[n].fails(hasCluster)
	}
	s.run(applyInit, allServe)
}
