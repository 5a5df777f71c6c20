package recipes

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

const benchmarkPage = "operating/benchmark.md"

func TestOutputOfBench(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t)
	check := func(heading string, output int, flags string) {
		t.Helper()
		command := strings.TrimSpace(manual.Blocks(t, benchmarkPage, heading, "sh")[0])
		command = strings.Replace(command, "10.0.0.1:5225", s.Client, 1) + " --duration=300ms --warmup=0s " + flags
		example{command, manual.Blocks(t, benchmarkPage, heading, "text")[output]}.await(t, nil, `\b\d[\d,]*\b`)
	}
	check("Benchmark a server", 0, "")
	check("Find the rate that a server sustains", 0, "--rate=10")
	check("Find the rate that a server sustains", 1, "--dist=single --hold=10ms")
}

// The test makes fewer connections than the page, but more than a server accepts by default.
func TestThousandsOfConnections(t *testing.T) {
	t.Parallel()
	const heading = "Test thousands of connections"
	blocks := manual.Blocks(t, benchmarkPage, heading, "sh")
	setUp, bench := blocks[0], strings.TrimSpace(blocks[len(blocks)-1])
	dir := t.TempDir()
	local := strings.NewReplacer("/etc/ticketing", dir, "0.0.0.0:5225", "127.0.0.1:0", "chgrp", ":", "systemctl", ":")
	servertest.StartJob(t, shell(nil, local.Replace(setUp))).Exits(0)
	settings, err := os.ReadFile(dir + "/ticketing.env")
	if err != nil {
		t.Fatal(err)
	}
	s := servertest.Start(t, strings.Fields(string(settings))...)

	bench = strings.Replace(bench, "10.0.0.1:5225", s.Client, 1) + " --connections=1100 --rate=10 --duration=300ms --warmup=0s"
	example{"cd " + dir + " && " + bench, manual.Blocks(t, benchmarkPage, heading, "text")[0]}.await(t, nil, `\b\d[\d,]*\b`)
}

// The rows of a profile differ from run to run, so only its kind and its header are compared.
func TestProfiles(t *testing.T) {
	t.Parallel()
	need.Tool(t, "curl")
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/admin-token", []byte("a-token-of-some-length\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	open, guarded := servertest.Start(t), servertest.Start(t, "ADMIN_REQUIRE_TOKEN=true", "ADMIN_TOKEN_FILE="+dir+"/admin-token")
	for _, c := range []struct{ heading, addr, kind string }{
		{"Profile the CPU", open.Admin, "cpu"},
		{"Profile the heap", open.Admin, "inuse_space"},
		{"Profile with an admin token", guarded.Admin, "cpu"},
	} {
		local := strings.NewReplacer("127.0.0.1:5280", c.addr, "seconds=5", "seconds=1", "/etc/ticketing", dir, "cpu.pprof", dir+"/cpu.pprof", "heap.pprof", dir+"/heap.pprof")
		cmd := exec.Command("sh", "-ec", local.Replace(manual.Blocks(t, benchmarkPage, c.heading, "sh")[0]))
		cmd.Env = append(os.Environ(), "PPROF_TMPDIR="+dir, "no_proxy=*")
		printed, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v", c.heading, err)
		}
		manual.Compare(t, "...\nType: "+c.kind+"\n...\nflat flat% sum% cum cum%\n...\n", string(printed))
	}
}
