package hoststest

import (
	"os"
	"testing"

	"ticketing.example/internal/test/need"
)

// A single node and a member do all their work under the unit's limits. Here a forbidden system call kills the
// server, so that an ignored error shows too.
func TestSandbox(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		need.Missing(t, "only root can start a machine")
	}
	for _, tool := range []string{"systemctl", "ss", "curl"} {
		need.Tool(t, tool)
	}
	h := boot(t, "host")
	h.putPackage()
	h.run(`sed -i '/^SystemCallErrorNumber/d; /^Restart=/d; s/^WatchdogSec=.*/WatchdogSec=60/' /usr/lib/systemd/system/ticketing.service
		sh /tmp/postinstall.sh configure ''; ticketing certs --dir=/etc/ticketing --server=s=127.0.0.1
		cd /etc/ticketing; echo hush >secrets; chgrp ticketing *; chmod 640 *
		printf '%s\n' MAX_CONNECTIONS=8192 LOOPS=2 HTTP_ADDR=127.0.0.1:5270 AUTH_SECRET_FILE=$PWD/secrets >>ticketing.env`)
	for _, mode := range []struct{ settings, flags string }{
		{},
		{"TLS_CERT_FILE=/etc/ticketing/s-server.crt TLS_KEY_FILE=/etc/ticketing/s-server.key CLUSTER_DATA_DIR=/var/lib/ticketing " +
			"CLUSTER_NODE_ID=n1 CLUSTER_PEERS=n1=127.0.0.1:5290 CLUSTER_ADVERTISE_CLIENT=127.0.0.1:5225", " --tls-ca=/etc/ticketing/clients-ca.crt"},
	} {
		flags := " --secret-file=/etc/ticketing/secrets" + mode.flags
		h.run(`printf '%s\n' ` + mode.settings + " >>/etc/ticketing/ticketing.env; " + wipe + "; systemctl start ticketing")
		token := h.run("ticketing acquire key --lease=250s 2>/dev/null" + flags)
		h.run("curl -sf 127.0.0.1:5280/metrics", "^ticketing_ready 1", "^process_open_fds", "^process_max_fds",
			"^process_resident_memory_bytes", "^go_goroutines", "^process_start_time_seconds")
		h.run("curl -sf -o /dev/null 127.0.0.1:5280/debug/pprof/profile?seconds=1")
		h.run("cat /proc/$(systemctl show -P MainPID ticketing)/status", `!^Uid:\t0`, `^CapBnd:\t0+$`, `^NoNewPrivs:\t1`, `^Seccomp:\t2`)
		backlog := h.run("cat /proc/sys/net/core/somaxconn")
		h.run("ss -Hltn", " "+backlog+" +127.0.0.1:5225", " "+backlog+" +127.0.0.1:5270")
		h.run("sed -i s/$/more/ /etc/ticketing/secrets; systemctl reload ticketing; ticketing lock other" + flags + " -- true")
		h.run("journalctl --sync; journalctl -o cat _SYSTEMD_INVOCATION_ID=$("+invocation+") | grep -v 'is on an overlay'", `"INFO"`, `!"WARN"|"ERROR"`)
		h.run("systemctl stop ticketing; systemctl show -P Result ticketing; systemctl start ticketing", "^success$")
		h.run("ticketing release key " + token + flags)
	}
}
