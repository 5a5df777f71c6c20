//go:build linux

package host

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
)

// The admin port is a mock, in which somebody replaces n3 between the plan and its step, or not.
func TestRemovalSparesAReplacement(t *testing.T) {
	for id, want := range map[string]int32{"planned": 1, "replacement": 0} {
		var removals atomic.Int32
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/cluster/remove" {
				removals.Add(1)
			}
			cluster := &replica.Status{Applied: 1}
			if removals.Load() == 0 {
				cluster.Members = []replica.Member{{Name: "n3", ID: id}}
			}
			json.NewEncoder(w).Encode(api.Status{Ready: true, Cluster: cluster})
		}))
		defer node.Close()
		h, now := New(nil), &observation{process: prepare.Settings{"ADMIN_ADDR": node.Listener.Addr().String()}}
		h.Timeout = time.Minute
		if err := h.changeMember(now, plan.Step{Action: plan.Remove, Member: plan.Member{Name: "n3", ID: "planned"}}); err != nil || removals.Load() != want {
			t.Errorf("%s: %d removals, %v", id, removals.Load(), err)
		}
	}
}
