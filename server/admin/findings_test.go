package admin

import (
	"testing"

	"ticketing.example/internal/replica"
)

func TestFindingsAreExported(t *testing.T) {
	f := &fakeCluster{status: replica.Status{Node: "n1", Leader: "n1", Serving: true}}
	for name, report := range map[string]*replica.Vitals{
		"n1": {Links: map[string]replica.Link{"n2": {RoundTripSeconds: 0.12}, "n3": {RoundTripSeconds: 0.2}}},
		"n2": {},
		"n3": {},
		"n4": nil, // /status would ask it
	} {
		f.status.Members = append(f.status.Members, replica.Member{
			Name: name, ID: name, Voter: report != nil, Vitals: report, Health: &replica.Health{DiskFree: 5e8, DiskSize: 1e9},
		})
	}
	got, _ := scrape(t, newClusterServer(t, f))
	for id, want := range map[string]float64{
		"findings{code=disk_space}":   4,
		"findings{code=data_gone}":    0,
		"findings{code=slow_network}": 0, // only a note
		"may_stop":                    1,
		"quorum_round_trip_seconds":   0.12,
	} {
		if value, exists := got["ticketing_health_"+id]; !exists || value != want {
			t.Errorf("%s = %v (there: %v), want %v", id, value, exists, want)
		}
	}
	if n := f.memberQueries.Load(); n > 0 {
		t.Errorf("a scrape has asked %d members", n)
	}
}
