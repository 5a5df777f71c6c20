package cluster

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"ticketing.example/internal/replica"
)

// mismatches describes the other clusters that answer at members' addresses, and the settings that differ.
func (n *Node) mismatches(t *peerTable, v *view) []string {
	return append(n.otherClusters(t, v), t.settingMismatches(v, n.cfg.Node)...)
}

func (t *peerTable) settingMismatches(v *view, self string) (all []string) {
	// compare reports a setting if its known values differ. show returns "" for a value that is unknown.
	compare := func(name string, show func(*replica.Settings) string) {
		var each []string
		values := map[string]bool{}
		for _, m := range v.Members {
			if s := t.of(m.ID).Settings; s != nil && show(s) != "" {
				values[show(s)] = true
				each = append(each, m.Name+" "+show(s))
			}
		}
		if len(values) > 1 {
			all = append(all, fmt.Sprintf("%s: %s", name, strings.Join(each, ", ")))
		}
	}
	compare("AUTH_SECRET", func(s *replica.Settings) string {
		if s.Auth {
			return "set"
		}
		return "unset"
	})
	var others []string
	for _, m := range v.Members {
		if h := t.of(m.ID); h.secretsDiffer && time.Since(h.answeredAt) < unreachableAfter {
			others = append(others, m.Name)
		}
	}
	if len(others) > 0 {
		all = append(all, fmt.Sprintf("accepted secrets: those of %s differ from those of %s; give all nodes the same, and reload them", self, strings.Join(others, ", ")))
	}
	compare("ACCESS_FILE", func(s *replica.Settings) string { return cmp.Or(s.Access, "unset") })
	compare("MAX_HOLD", func(s *replica.Settings) string { return (time.Duration(s.MaxHoldSeconds) * time.Second).String() })
	compare("ADMIN_REQUIRE_TOKEN", func(s *replica.Settings) string { return s.AdminRequireToken })
	compare("TLS for clients", func(s *replica.Settings) string { return s.ClientTLS })
	return all
}
