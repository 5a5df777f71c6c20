package cluster

import (
	"slices"
	"testing"
	"time"

	"ticketing.example/cluster/core"
)

func TestPreferredSuccessors(t *testing.T) {
	const longest = 5000
	now := time.Now()
	recent, stale := &peerInfo{answeredAt: now.Add(-unreachableAfter)}, &peerInfo{answeredAt: now.Add(-unreachableAfter - time.Millisecond)}
	for name, c := range map[string]struct {
		lag     uint64 // node 2's lag; node 3 has the longest log
		answers map[uint64]*peerInfo
		want    []uint64
	}{
		"both answer":              {1, map[uint64]*peerInfo{2: recent, 3: recent}, []uint64{3, 2}},
		"none has answered":        {1, nil, nil},
		"the longest log is stale": {1000, map[uint64]*peerInfo{2: recent, 3: stale}, []uint64{2}},
		"and the other one lags":   {1001, map[uint64]*peerInfo{2: recent, 3: stale}, nil},
	} {
		others := []core.Progress{{ID: 2, Match: longest - c.lag}, {ID: 3, Match: longest}}
		if got := preferredSuccessors(others, &peerTable{byID: c.answers}, now); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
