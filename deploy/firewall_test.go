package deploy

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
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
	if err != nil || strings.Count(string(out), "tcp dport 5225") != 4 || strings.Count(string(out), "tcp dport 5270") != 4 ||
		strings.Count(string(out), "tcp dport 5290 drop") != 2 {
		t.Errorf("%v\n%s", err, out)
	}
}
