package main

import (
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

func TestPingExitsAsHealthDoes(t *testing.T) {
	t.Parallel()
	s, down := start(t, nil), servertest.FreeAddr()
	ping := func(flags ...string) *servertest.Job {
		return servertest.StartJob(t, servertest.ClientCommand(s, nil, append([]string{"ping"}, flags...)...))
	}
	exitsSaying(t, ping("--key-prefix="+strings.Repeat("k", 96)), 0, "OK: ", s.Client+"  ok")
	exitsSaying(t, ping("--addr="+down+","+s.Client, "--json"), 1, `"verdict":"warning"`, `"cause":"connection"`)
	exitsSaying(t, ping("--addr="+down), 2, "CRITICAL: this host gets no lock")
	for _, flag := range []string{"--wait=1s", "--addr=a b", "--key-prefix=a b", "--key-prefix=" + strings.Repeat("k", 97), "--tls-ca=missing"} {
		name, _, _ := strings.Cut(flag, "=")
		exitsSaying(t, ping(flag), 3, name)
	}
}
