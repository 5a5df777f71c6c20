package prepare

import (
	"strings"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/internal/replica"
)

// An apply may end before the node has moved, and its certificate may be renewed before the next one.
func TestAFormerHostStaysUntilTheClusterHasTheNewOne(t *testing.T) {
	dir := t.TempDir()
	renew := func(host string) *Result {
		r, err := Run(Request{Dir: dir, Nodes: []Node{{"n1", []string{host}}}, Renew: true, Valid: time.Hour, Check: func(Settings, bool) error { return nil }})
		if err == nil {
			err = r.Save()
		}
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	renew("10.0.0.1")
	r := renew("one.test")
	for _, c := range []struct{ seen, want string }{{"10.0.0.1:5290", "one.test, 10.0.0.1"}, {"one.test:5290", "one.test"}} {
		if err := r.Remember(plan.Facts{Members: []replica.Member{{Name: "n1", ID: "disk", Peer: c.seen}}}); err != nil {
			t.Fatal(err)
		}
		r = renew("one.test")
		if notes := strings.Join(r.Notes, "\n"); !strings.Contains(notes, "node n1 at "+c.want+", valid") {
			t.Errorf("seen at %s: want %s in:\n%s", c.seen, c.want, notes)
		}
	}
}
