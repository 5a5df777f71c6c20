package hoststest

import (
	"regexp"
	"testing"

	"ticketing.example/internal/test/manual"
)

// The original of a copied STATE_DIR must not serve again.
func TestImportOfACopy(t *testing.T) {
	s := newSite(t, 1, 2)
	node, old := s.hosts[1], s.hosts[2]
	token := old.run("systemctl start ticketing; ticketing acquire held --lease=250s; systemctl stop ticketing")
	s.run(prepare + " n1=10.0.0.1; " + apply + " --no-start; tar -c .ssh | ssh root@10.0.0.2 tar -x")
	node.run("echo Subsystem sftp internal-sftp >>/etc/ssh/sshd_config; systemctl stop testssh")
	node.startSSH()
	old.run(regexp.MustCompile("scp -r [^`]*").FindString(manual.Page(t, "operating/import.md")))
	node.run("chown -R ticketing: /var/lib/ticketing; " + blocks(t, "import.md", "Import")[0])
	s.run(apply)
	node.eventually("ticketing keys held | grep -w " + token)
	old.fails("systemctl start ticketing")
	old.eventually("journalctl -u ticketing | grep 'has handed its locks and tokens to a cluster'")
}
