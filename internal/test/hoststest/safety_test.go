package hoststest

import (
	"fmt"
	"testing"

	"ticketing.example/internal/test/servertest"
)

const (
	voters     = `ticketing cluster status | grep -cE '^n[0-9] +(leader|follower) '`
	hasCluster = "ls /var/lib/ticketing/snap/*.snap"
	loseProd   = "When `prod` is lost"
)

// The cluster begins with n1 alone, whose CLUSTER_PEERS never lists another node.
func TestOneClusterKeepsItsVotes(t *testing.T) {
	s := newSite(t, 1, 2, 3, 5)
	s.run(prepare+" n1=10.0.0.1; "+applyInit, "^n1: serves", noRestart)
	s.hosts[1].run(joins)
	s.run(prepare+three+"; "+apply, allServe, noRestart)
	for _, stage := range []func(*site){
		(*site).moveLeaderToItsName, (*site).mistypeReplacements, (*site).applyTwoClones,
		(*site).loseFirstNode, (*site).loseDirectory, (*site).loseAllData, (*site).removeAllMembers, (*site).loseAllDataOfLaterMembers,
	} {
		stage(s)
		s.hosts[2].run(voters, "^3$")
	}
}

func (s *site) moveLeaderToItsName() {
	s.hosts[2].eventually("ticketing cluster transfer n1")
	s.run(`echo '10.0.0.1 one.test' >/etc/hosts; sed -i 's/^10.0.0.1,/one.test,&/' .ssh/known_hosts`)
	s.run(prepare + " n1=typo.invalid; " + prepare + " n1=one.test")
	s.run(apply, allServe, `(?s)^n2: restart for CLUSTER_PEERS.*^n1: restart`)
	s.run(prepare+" --renew; "+apply, "node n1 at one.test, valid", allServe)
	s.run(prepare+" n1=10.0.0.1; "+apply, allServe)
}

func (s *site) mistypeReplacements() {
	s.fails(prepare+" --remove=n2 --remove=n3 n4=10.0.0.8 n5=10.0.0.9; "+apply, "^n2: not removed yet: it still works", "^n3: not removed yet", "!remove the member")
	s.run(prepare+" --remove=n4 --remove=n5 n2=10.0.0.2 n3=10.0.0.3; "+apply, allServe, "^n2: not removed, because", "!remove the member")

	s.hosts[5].run("for n in 1 2 3; do ip route add unreachable 10.0.0.$n; done")
	s.fails(prepare+" --remove=n3 n3=10.0.0.5; "+apply, "^n3: not removed yet: it still works, and n3 reaches no member", "!remove the member")
	s.run(prepare+" n3=10.0.0.3; "+apply, allServe, "!remove the member")
}

func (s *site) removeAllMembers() {
	s.fails(prepare+" n5=10.0.0.8; "+prepare+" --remove=n1 --remove=n2 --remove=n3; "+apply, "^n1: not removed yet: no ready member.* name one again")
	s.run(prepare+three+"; "+prepare+" --remove=n5; "+apply, allServe, "!remove the member")
}

func (s *site) applyTwoClones() {
	s.run("cp -a prod old; echo second >>prod/secrets; cp -a prod clone; "+apply+"; ticketing cluster apply --dir=clone; diff -r prod clone", allServe)
	s.run("echo CLUSTER_ADVERTISE_CLIENT=locks.invalid:5225 >>old/common.env; cp -a old before")
	s.fails("ticketing cluster apply --dir=old", "of another copy")
	s.run("diff -r before old")
}

func (s *site) loseFirstNode() {
	h := s.hosts[1]
	h.run(wipe + "; systemctl start ticketing")
	h.awaitWithoutCluster()

	// The host is installed anew, from a directory that has never seen the cluster, as with Ansible.
	h.run(wipe + "; rm -r /etc/ticketing")
	s.run(`tar -C prod -c n1 | ssh root@10.0.0.1 'tar -x; sed -i /bootstrapped/s/true/false/ n1/manifest.json'`)
	h.fails("ticketing cluster install --dir=n1", "^n1: stopped; .*second cluster")
	h.fails(hasCluster)
	s.run(prepare+" --remove=n1 n1=10.0.0.1; "+apply, allServe)
}

// awaitWithoutCluster requires that the process waits, and has no way to bootstrap.
func (m *machine) awaitWithoutCluster() {
	m.t.Helper()
	m.eventually("ticketing cluster status | grep 'no cluster yet'")
	m.run(`tr '\0' '\n' </proc/$(systemctl show -P MainPID ticketing)/environ`, "^CLUSTER_JOIN=true$")
	m.fails(hasCluster)
}

func (s *site) loseDirectory() {
	s.eventually("ticketing acquire held --lease=1h --secret-file=prod/secrets" + client + " || ssh root@10.0.0.2 ticketing keys held | grep held")
	steps := blocks(s.t, "recover.md", loseProd)
	s.run("cp prod/clients-ca.crt .; rm -r prod; "+steps[0], allServe)

	before := s.each(first, "cat /etc/ticketing/*")
	s.fails("rm -r prod; "+prepare+three+"; "+apply+" --allow-rollback", "n1 has another CA.*stop all nodes.*recover.md")
	s.run("tar -C prod -c n1 | ssh root@10.0.0.1 'rm -r n1; tar -x'")
	s.hosts[1].fails("systemctl stop ticketing; ticketing cluster install --dir=n1 --allow-rollback", "n1 has another CA")
	s.run("tar -C prod -c n1 | ssh root@10.0.0.5 tar -x") // simulate a fresh installation of n1
	s.hosts[5].fails("for n in 1 2 3; do ip route del unreachable 10.0.0.$n; done; rm -r /etc/ticketing; ticketing cluster install --dir=n1",
		"n1 reaches a node that has another CA")
	if s.each(first, "cat /etc/ticketing/*") != before {
		s.t.Fatal("a node has changed")
	}
	s.run("rm -r prod; "+steps[1], allServe)
	s.hosts[2].eventually("ticketing keys held | grep -w held")
}

func (s *site) loseAllData() { s.bootstrapAgain("second cluster") }

// After removeAllMembers, the directory has no initial member.
func (s *site) loseAllDataOfLaterMembers() { s.bootstrapAgain("not added to the cluster yet") }

// All nodes boot without their volumes, and then follow "No data survives".
func (s *site) bootstrapAgain(refusal string) {
	s.each(first, wipe)
	s.each(first, "systemctl start ticketing")
	for _, n := range first {
		s.hosts[n].awaitWithoutCluster()
	}
	s.fails(apply, "^n1: not ready; .*"+refusal+".*recover.md")
	s.each(first, "rm /etc/ticketing/installed.json")
	s.run("rm -r prod/prepared.json prod/n? prod/client; "+prepare+three+"; "+applyInit, allServe)
	s.each(first, joins)
}

// The last release has written the directory and installed the nodes. n1 is upgraded, and the others are not.
func TestDirectoryAndNodesOfThePreviousRelease(t *testing.T) {
	s := newSite(t, 1, 2, 3)
	released := servertest.ReleasedProgram(t, servertest.LastRelease)
	s.put(released, "/tmp/ticketing")
	for _, n := range first {
		s.hosts[n].put(released, "/usr/bin/ticketing")
	}
	s.run(fmt.Sprintf("/tmp/%s%s; echo CLUSTER_FOUND=false >>prod/common.env; /tmp/%s", prepare, three, applyInit), allServe)
	s.hosts[1].put(servertest.Program(t), "/usr/bin/ticketing")
	before := s.each(first, invocation)

	s.run(apply+" --dry-run", noRestart)
	s.run(apply, allServe, "CLUSTER_FOUND no longer exists", "!install")
	if s.each(first, invocation) != before {
		t.Fatal("a node has restarted")
	}
	s.run("echo MAX_WAITERS=5 >>prod/common.env; "+apply, allServe)
	s.run("/tmp/"+apply+" --dry-run", "!another copy")
}

// Clients of protocol 3 list exactly three addresses, by slot.
func TestReplacementUnderANewName(t *testing.T) {
	s := newSite(t, 1, 2, 3, 5)
	s.run(prepare+three+"; echo V3_ADDR=0.0.0.0:5226 >>prod/common.env; "+applyInit, allServe)
	s.run(prepare+" --remove=n3 n4=10.0.0.5; "+apply, `(?s)^n3: remove the member.*^n4: add the member`)
	s.hosts[1].eventually("ticketing cluster status | grep 'slots: n1=0 n2=1 n4=2$'")

	s.hosts[3].run(wipe)
	s.run("echo V3_SLOT=2 >prod/n5.env; "+prepare+" --remove=n4 n5=10.0.0.3; "+apply, `(?s)^n5: add the member.*^n4: remove the member`)
	s.hosts[1].eventually("ticketing cluster status | grep 'slots: n1=0 n2=1 n5=2$'")
}

// The first new node's CLUSTER_PEERS has the leader at an address where nothing runs yet.
func TestLeaderAndFollowerMoveUnderTheirNames(t *testing.T) {
	s := newSite(t, 1, 2, 3, 5, 6)
	s.run(prepare+three+"; "+applyInit, allServe)
	s.hosts[1].eventually("ticketing cluster transfer n3")
	s.run(prepare+" --remove=n2 --remove=n3 n2=10.0.0.5 n3=10.0.0.6; "+apply, allServe)
	s.hosts[1].run("ticketing cluster status", "^n2 .*10.0.0.5", "^n3 .*10.0.0.6")
}
