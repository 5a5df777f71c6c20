package hoststest

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	agent "ticketing.example/cmd/ticketing/apply"
	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/cmd/ticketing/certs"
	folder "ticketing.example/cmd/ticketing/prepare"
)

// What needs no peer is tested on a cluster of one.
func TestOneNode(t *testing.T) {
	s := newSite(t, 1)
	s.run(prepare + " n1=10.0.0.1; " + applyInit)
	for _, stage := range []func(*site){
		(*site).checkSettings,
		(*site).keepOldConnection, (*site).expireCertificates, (*site).installWrongFolder, (*site).revokeDuringStart, (*site).failWithoutData,
	} {
		stage(s)
	}
}

const (
	replaceSecret = "cp prod/secrets leaked; head -c 24 /dev/urandom | base64 >prod/secrets; "
	onlyNode      = " --addr=10.0.0.1:5225 --tls-ca=prod/clients-ca.crt"
)

// apply names the connections with an old secret, and closes them once that secret is removed.
func (s *site) keepOldConnection() {
	s.run("cp prod/secrets job.secret; systemd-run --unit=job --same-dir ticketing lock job --lease=200s --secret-file=job.secret" + onlyNode +
		" -- sh -c 'touch began; sleep infinity'")
	s.eventually("[ -e began ]")
	s.run("sed -i '1i next' prod/secrets; "+apply, "^warning of n1: open connections with an old secret: 1", "^open connections use an old secret, .* on: n1$")
	s.run("cp job.secret prod/secrets; "+replaceSecret+apply, "!may still work|open connections")
	s.hosts[1].run("ticketing connections", " 0 with an old secret")
	s.fails("ticketing lock x --secret-file=leaked"+onlyNode+" -- true", "secret")
	s.run("echo MAX_WAITERS=5 >>prod/common.env; "+apply+" --allow-outage", "!may still work|open connections use")
	s.run("systemctl kill --signal=KILL job")
}

func (s *site) expireCertificates() {
	for file, ca := range map[string]string{"n1-server": "clients-ca", "n1": "nodes-ca"} {
		pair, err := tls.X509KeyPair([]byte(s.run("cat prod/"+ca+".crt")), []byte(s.run("cat prod/"+ca+".key")))
		if err != nil {
			s.t.Fatal(err)
		}
		end := time.Now().Add(-time.Minute)
		expired, err := (&certs.CA{Certificate: pair}).Issue("n1", []string{"10.0.0.1"}, true, end, end)
		if err != nil {
			s.t.Fatal(err)
		}
		cert, key, err := certs.EncodePEM(&expired)
		if err != nil {
			s.t.Fatal(err)
		}
		s.write(cert, "cat >prod/"+file+".crt")
		s.write(key, "cat >prod/"+file+".key")
		s.fails(apply, "use --renew with ticketing cluster prepare", file+".crt.* has expired")
		s.run(prepare+" --renew; "+apply, "^n1: serves with the wanted files")
	}
}

// The host of n1 is given the folder of n2, while n1 runs and while it is stopped.
func (s *site) installWrongFolder() {
	s.run("cp -a prod grown; ticketing cluster prepare --dir=grown n2=10.0.0.2; tar -C grown -c n2 | ssh root@10.0.0.1 tar -x")
	for _, before := range []string{"", "systemctl stop ticketing; "} {
		s.hosts[1].fails(before+"ticketing cluster install --dir=n2",
			"^n2: not on this host; .*failed: is this the wrong folder. This host needs that of n1", "!stopped|may still work")
	}
}

// The process has read the old secrets, and systemd does not call it active until the new ones are installed.
func (s *site) revokeDuringStart() {
	h := s.hosts[1]
	h.run(`systemctl stop ticketing; mkdir -p /etc/systemd/system/ticketing.service.d
		printf '[Service]\nExecStartPost=+sh -c "while [ -e /run/hold ]; do sleep 0.1; done"\n' >/etc/systemd/system/ticketing.service.d/hold.conf
		systemctl daemon-reload; touch /run/hold`)
	s.run(replaceSecret + prepare + "; ssh root@10.0.0.1 'cat >new' <prod/secrets")
	bundle, err := folder.ReadBundle("/proc/" + s.pid + "/root/root/prod/n1")
	if err != nil {
		s.t.Fatal(err)
	}
	for i, request := range []agent.Request{{Lock: &agent.Options{Timeout: waitTimeout}}, {Check: bundle}, {Step: &plan.Step{Action: plan.Reload}}} {
		line, _ := json.Marshal(request)
		h.write(append(line, '\n'), fmt.Sprint("cat >request", i))
	}
	h.run(`beat() { until eval "$1"; do echo; sleep 0.1; done; }; answers() { [ "$(grep -c '"response"' out)" = $1 ]; }; : >out
		{ cat request0 request1; beat 'answers 2'
		  systemctl start --no-block ticketing; beat '[ "$(systemctl show -P SubState ticketing)" = start-post ]'
		  cat request2; beat 'cmp -s new /etc/ticketing/secrets'; rm /run/hold; beat 'answers 3'
		} | ticketing cluster install --stdio >out; cat out`, `!"error"|"unloaded"`)
	if s.accepts(1, "leaked") || !s.accepts(1, "prod/secrets") {
		s.t.Error("the node has the wrong secrets")
	}
}

// An initial member keeps the settings of a restart that has failed twice. Then it loses its data, and must join.
func (s *site) failWithoutData() {
	h := s.hosts[1]
	h.run(`printf '[Service]\nExecStartPre=+test ! -e /run/broken\n' >/etc/systemd/system/ticketing.service.d/hold.conf; systemctl daemon-reload; touch /run/broken`)
	s.fails("echo MAX_WAITERS=6 >>prod/common.env; "+apply+" --allow-outage", "with the previous settings it failed too")
	h.run(wipe + "; rm /run/broken")
	h.occupy(8080)
	s.run("echo HTTP_ADDR=0.0.0.0:8080 >>prod/common.env; " + prepare + " n2=10.0.0.2; " + prepare + " --remove=n1 n1=10.0.0.1; tar -C prod -c n1 | ssh root@10.0.0.1 tar -x")
	h.fails("ticketing cluster install --dir=n1", "the start failed, and it stays stopped: .*in use")
	h.run(isStopped+"; [ ! -e /var/lib/ticketing/snap/*.snap ]; cat /etc/ticketing/ticketing.env", "^CLUSTER_JOIN=true$")
}

// The manual's check must agree with the service, which reads its settings otherwise than a shell.
func (s *site) checkSettings() {
	const file = "/etc/ticketing/ticketing.env"
	host, check := s.hosts[1], strings.TrimSpace(blocks(s.t, "install.md", "Package")[1])
	host.run("cp " + file + " good.env; install -m 644 /etc/ticketing/secrets /tmp/secrets")
	with := func(line string) string { return "{ cat good.env; echo '" + line + "'; } >" + file + "; " + check }
	before := host.run(invocation)
	host.fails(with("MAX_HOLD=48h  # note"), "MAX_HOLD.*# note")
	host.fails(with("AUTH_SECRET_FILE=/tmp/secrets"), "AUTH_SECRET_FILE.*no such file")
	if host.run(invocation) != before {
		s.t.Fatal("the service has restarted after a failed check")
	}
	host.run(with("export MAX_HOLD=ignored"), "^ok: ")
	s.run(apply)
}
