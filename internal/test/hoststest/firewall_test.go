package hoststest

import (
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
)

// admitOnlySSH is the firewall of a new host, which lets it dial out.
const admitOnlySSH = `nft 'table inet own { chain input { type filter hook input priority filter; policy drop;
	iif lo accept; ct state established,related accept; tcp dport 22 accept; }; }'`

func TestANewHostWithItsOwnFirewall(t *testing.T) {
	need.Tool(t, "nft")
	s := newSite(t, 1, 2, 3, 5)
	const (
		blamed    = `^n4: serves; no other member reaches its peer port 10.0.0.5:5290: open its host's firewall`
		held      = "^n3: not removed yet: it still works, and n4 has not joined yet"
		reachable = `curl -s 127.0.0.1:5280/metrics | grep ^ticketing_cluster_member_reachable`
	)
	s.run(prepare+three+"; "+applyInit, allServe)
	s.hosts[5].run(admitOnlySSH)
	s.fails(prepare+" --remove=n3 n4=10.0.0.5; "+apply, blamed, held, "!remove the member", "!^n[12]: .*firewall")
	s.fails(apply+" --dry-run", blamed, held)
	s.each(first, reachable, `"n4"} 0$`, `!"n[123]"} 0$`)
	s.fails("echo MAX_WAITERS=5 >>prod/common.env; "+apply, "^n1: restart", "^n2: restart", "^n4: restart", blamed, held, "!needs a restart")
	for range 6 { // a leader that may choose hands over to another node
		s.hosts[1].eventually("ticketing cluster transfer")
		s.hosts[1].run("ticketing cluster status", "!^n4 +leader")
	}

	// Now all members reach n4, but for one follower.
	s.hosts[1].eventually("ticketing cluster transfer n1")
	s.hosts[5].run("systemctl stop ticketing; nft delete table inet own; ip route add unreachable 10.0.0.2")
	s.fails(apply+" --timeout=15s", "^n4: not ready; no connection to n2 yet$", held, "!remove the member")

	s.hosts[5].run("ip route del unreachable 10.0.0.2")
	s.run(apply, "^n3: remove the member", "^n4: serves with the wanted files")
	s.hosts[1].run(reachable, `"n4"} 1$`)
}

// A node whose host has a new address dials out, and nobody reaches it until it restarts.
func TestANewAddressIsNoFirewall(t *testing.T) {
	s := newSite(t, 1, 2, 3)
	s.run(prepare+three+"; "+applyInit, allServe)
	s.hosts[1].eventually("ticketing cluster transfer n1")
	s.hosts[3].run("ip addr del 10.0.0.3/24 dev eth0; ip addr add 10.0.0.6/24 dev eth0")
	s.run("sed -i s/^10.0.0.3,/10.0.0.6,/ .ssh/known_hosts")
	s.each([]int{1, 2}, `until curl -s 127.0.0.1:5280/metrics | grep -q 'member_reachable{member="n3"} 0'; do sleep 0.2; done`)
	s.hosts[3].eventually("curl -fs 127.0.0.1:5280/readyz")
	s.run(prepare+" n3=10.0.0.6", "systemctl disable --now ticketing on the old one first")
	s.run(apply+" --dry-run", "^n3: restart", "!firewall")
	s.run(apply, allServe, "!firewall")
}

func TestPingNamesABrokenFollower(t *testing.T) {
	need.Tool(t, "nft")
	s := newSite(t, 1, 2, 3)
	const ping = "ticketing ping --addr=10.0.0.1:5225,10.0.0.2:5225,10.0.0.3:5225 --secret-file=prod/secrets --tls-ca=prod/clients-ca.crt"
	s.run(prepare+three+"; "+applyInit, allServe)
	s.hosts[1].eventually("ticketing cluster transfer n1")
	s.eventually(ping)

	s.hosts[3].run(`nft 'table inet own { chain input { type filter hook input priority filter; tcp dport 5225 drop; }; }'`)
	pingUntil := func(pattern string) string {
		s.eventually("ssh root@10.0.0.1 ticketing cluster transfer n1; " + ping + " >found || true; grep -E '" + pattern + "' found")
		return s.run("cat found")
	}
	manual.Compare(t, manual.Blocks(t, "reference/cli.md", "Ping", "text")[0], pingUntil("1 of 3"))
	s.hosts[3].run("nft delete table inet own; cp /etc/ticketing/ticketing.env good.env")

	restartWith := func(edit string) {
		s.hosts[3].run("sed '" + edit + "' good.env >/etc/ticketing/ticketing.env; systemctl restart ticketing")
	}
	restartWith("/^LISTEN_ADDR/d")
	pingUntil("^  10.0.0.3:5225  connection refused: .*LISTEN_ADDR")
	restartWith("s/n3-server/n3/")
	pingUntil("^  10.0.0.3:5225  the server.s certificate is not accepted")
	restartWith("s,^CLUSTER_DATA_DIR=.*,STATE_DIR=,; /^CLUSTER_/d")
	pingUntil("^  10.0.0.3:5225  it reports a held key as free")
}
