package chaos

import (
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync"
)

// A network manages the nftables rules that partition nodes and clients. The network
// namespace belongs to this run, so every change replaces the whole rule set.
type network struct {
	mu    sync.Mutex
	rules map[rule]int // reference counts, because two faults may want the same rule
}

// A rule is what happens to the packets from one address to another.
type rule struct {
	from, to string
	action   string // the rest of the nftables rule, such as dropAll
}

func newNetwork() *network { return &network{rules: map[rule]int{}} }

// Values of rule.action.
const (
	dropAll = "drop"
	reject  = "tcp flags & rst == 0 reject with tcp reset" // the resets themselves pass
)

// dropPercent returns a rule.action that drops packets at random.
func dropPercent(percent int) string { return fmt.Sprintf("numgen random mod 100 < %d drop", percent) }

// add installs rules. The returned function removes them.
func (n *network) add(rules ...rule) (end func() error, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range rules {
		n.rules[r]++
	}
	end = func() error {
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, r := range rules {
			if n.rules[r]--; n.rules[r] == 0 {
				delete(n.rules, r)
			}
		}
		return n.load()
	}
	return end, n.load()
}

// load atomically replaces the kernel's rules with n.rules.
func (n *network) load() error {
	var b strings.Builder
	b.WriteString("flush ruleset\ntable ip chaos {\n chain out {\n  type filter hook output priority 0; policy accept;\n")
	for _, r := range slices.SortedFunc(maps.Keys(n.rules), func(a, b rule) int {
		return strings.Compare(a.from+a.to+a.action, b.from+b.to+b.action)
	}) {
		fmt.Fprintf(&b, "  ip saddr %s ip daddr %s %s\n", r.from, r.to, r.action)
	}
	b.WriteString(" }\n}\n")
	return runTool(b.String(), "nft", "-f", "-")
}

// reset kills every TCP connection from address a to address b.
func reset(a, b string) error {
	return runTool("", "ss", "--kill", "--tcp", "--no-header", "src", a, "dst", b)
}

// runTool runs a command with the given stdin. Its error includes the command's output.
func runTool(input string, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Stdin = strings.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// both returns the rules for both directions.
func both(a, b, what string) []rule { return []rule{{a, b, what}, {b, a, what}} }
