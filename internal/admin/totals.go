package admin

import (
	"ticketing.example/loop"
	"ticketing.example/shard"
)

// totals is a snapshot added up over all loops: the numbers that /metrics and
// /status both show, so that they cannot disagree. All count from the start of
// the process.
type totals struct {
	shard        shard.Counters
	busyInFlight uint64
	busyState    uint64
	closed       [loop.EndReasons]uint64
}

func sumLoops(snap *loop.Snapshot) totals {
	var t totals
	for i := range snap.Loops {
		l := &snap.Loops[i]
		t.shard.Add(&l.Shard)
		t.busyInFlight += l.BusyInFlight
		t.busyState += l.BusyState
		for reason, n := range l.Ended {
			t.closed[reason] += n
		}
	}
	if snap.TLS != nil {
		for reason, n := range snap.TLS.Ended {
			t.closed[reason] += n
		}
	}
	return t
}

// refusals returns what was refused at a limit of §7, by reason. Everything
// but connections was answered with B.
func (t *totals) refusals(snap *loop.Snapshot) map[string]uint64 {
	return map[string]uint64{
		"queue_full":         t.shard.BusyQueue,
		"waiters":            t.shard.BusyWaiters,
		"keys":               t.shard.BusyKeys,
		"tokens":             t.shard.BusyTokens,
		"acquires_in_flight": t.busyInFlight,
		"quota":              t.shard.BusyQuota,
		"state":              t.busyState,
		"connections":        snap.Refused,
	}
}

// busy returns how many acquires were answered with B, for whatever reason.
func (t *totals) busy() uint64 {
	c := &t.shard
	return c.BusyQueue + c.BusyWaiters + c.BusyKeys + c.BusyTokens + c.BusyQuota + t.busyInFlight + t.busyState
}

// findGauge returns the row of §7 with that name, or a zero one.
func findGauge(snap *loop.Snapshot, name string) loop.Gauge {
	for _, g := range snap.Gauges {
		if g.Name == name {
			return g
		}
	}
	return loop.Gauge{Name: name}
}
