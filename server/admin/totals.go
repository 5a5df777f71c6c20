package admin

import (
	"ticketing.example/loop"
	"ticketing.example/shard"
)

// totals has the counters of all event loops added up, since the start of the process. /metrics and /status
// both use it, so that they cannot disagree.
type totals struct {
	shard        shard.Counters
	busyInFlight uint64                  // acquires refused because too many were in flight
	busyState    uint64                  // acquires refused because STATE_DIR could not be written in time
	closed       [loop.EndReasons]uint64 // closed connections, by reason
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

// refusals counts the requests refused at a server limit (§7), by reason. A refused acquire gets the busy
// reply; a refused connection is closed.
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

// busy returns how many acquires got the busy reply, for any reason.
func (t *totals) busy() uint64 {
	c := &t.shard
	return c.BusyQueue + c.BusyWaiters + c.BusyKeys + c.BusyTokens + c.BusyQuota + t.busyInFlight + t.busyState
}

// findGauge returns the usage of the server limit with that name, or a zero gauge.
func findGauge(snap *loop.Snapshot, name string) loop.Gauge {
	for _, g := range snap.Gauges {
		if g.Name == name {
			return g
		}
	}
	return loop.Gauge{Name: name}
}
