package hoststest

import "testing"

func TestChangeTheCAs(t *testing.T) {
	s := newSite(t, 1, 2, 3)
	s.run(prepare+three+"; cp prod/clients-ca.crt first-ca.crt; "+applyInit, allServe)
	s.fails(prepare+" --renew --valid=87600h", "its CA only until .*docs/operating/change-ca.md", "!move the CA away")

	steps := blocks(t, "change-ca.md", "With `cluster prepare`")
	create, trustBoth, issue, removeOld := steps[0], steps[1], steps[2], steps[3]
	const checksums = "find prod -type f -exec sha256sum {} + | sort"
	before := s.run(checksums)
	for _, step := range steps[1:] {
		s.fails("set +e; "+step, "No such file") // a terminal's shell goes on after an error
		if s.run(checksums) != before {
			t.Fatalf("without step 1, this changes prod:\n%s", step)
		}
	}
	s.run(create)
	s.run(trustBoth, allServe)
	s.run(`systemd-run --unit=job --remain-after-exit --same-dir ticketing lock job --lease=90s --secret-file=prod/secrets` + client +
		` -- sh -c 'touch locked; until [ -e finish ]; do sleep 1; done'`)
	s.eventually("[ -e locked ]")
	s.run(issue, allServe)
	s.run(removeOld, allServe)
	s.run("touch finish")
	s.eventually(`[ "$(systemctl show -P SubState job)" != running ]`)
	s.run("systemctl show -P ExecMainStatus job", "^0$")
	s.fails("ticketing acquire k --secret-file=prod/secrets --addr=10.0.0.1:5225 --tls-ca=first-ca.crt", "certificate is not accepted")
	s.run(blocks(t, "certificates.md", "Renew certificates")[0], allServe, noRestart)

	// The shorter way, for a CA that has expired.
	s.eventually("ticketing acquire kept --lease=250s --secret-file=prod/secrets" + client)
	s.run(create)
	s.each(first, "systemctl stop ticketing")
	s.run(issue, allServe)
	s.hosts[1].run("ticketing keys", "kept")
}
