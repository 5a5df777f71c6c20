package deploy

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// The rules load, in a network namespace of their own, and load again.
func TestFirewallLoads(t *testing.T) {
	nft := need.Tool(t, "nft")
	if os.Getuid() != 0 {
		need.Missing(t, "only root can load firewall rules")
	}
	cmd := exec.Command("sh", "-c", `"$0" -f nftables.conf && "$0" -f nftables.conf && "$0" list table inet ticketing`, nft)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	out, err := cmd.CombinedOutput()
	if err != nil && strings.Contains(err.Error(), "operation not permitted") {
		need.Missing(t, "no network namespaces here: the rules were not loaded")
	}
	if err != nil {
		t.Fatalf("loading the rules twice and listing them: %v\n%s", err, out)
	}
	for rule, want := range map[string]int{"tcp dport 5225": 4, "tcp dport 5270": 4, "tcp dport 5290 drop": 2} {
		if got := strings.Count(string(out), rule); got != want {
			t.Errorf("the loaded table has %d rules with %q, want %d:\n%s", got, rule, want, out)
		}
	}
}

// PHP and nginx open a connection for each HTTP request. After a burst, one address may go on at 1000 a second.
func TestFirewallAdmitsAConnectionPerHTTPRequest(t *testing.T) {
	t.Parallel()
	nft := need.Tool(t, "nft")
	rules, err := os.ReadFile("nftables.conf")
	if err != nil {
		t.Fatal(err)
	}
	if !servertest.Isolate(t) {
		return
	}
	// Loopback stands in for another host, and a dropped connection fails at once.
	load := exec.Command(nft, "-f", "-")
	load.Stdin = strings.NewReader(strings.NewReplacer("iif lo accept", "", "} drop", "} reject with tcp reset").Replace(string(rules)))
	if out, err := load.CombinedOutput(); err != nil {
		need.Missing(t, "no firewall here: %v: %s", err, out)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:5270")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	const burst = 2000
	for i := range 2 * burst {
		if i >= burst {
			time.Sleep(time.Millisecond)
		}
		caller, err := net.Dial("tcp", listener.Addr().String())
		if err != nil {
			t.Fatalf("connection %d: %v", i+1, err)
		}
		served, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		served.Close()
		caller.Close()
	}
}
