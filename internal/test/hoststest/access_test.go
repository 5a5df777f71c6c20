package hoststest

import "testing"

// The packaged unit has a user namespace, in which only root and the service's user have an ID.
func TestASecretProtectsTheAdminPort(t *testing.T) {
	s := newSite(t, 1)
	h := s.hosts[1]
	s.run(prepare + " n1=10.0.0.1; echo 'ADMIN_ADDR=[::]:5280' >>prod/common.env; " + apply)
	s.run("ticketing acquire job --lease=250s --secret-file=prod/secrets" + onlyNode)

	const remote = " --admin-addr=10.0.0.1:5280"
	s.fails("ticketing keys"+remote, "has a secret.*from other machines.*--admin-token-file", "!job")
	s.run("ticketing keys --admin-token-file=prod/read-token"+remote, "job")
	s.run("curl -sf 10.0.0.1:5280/metrics 10.0.0.1:5280/readyz", "^ticketing_ready 1", "^ready")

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
