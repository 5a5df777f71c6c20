package failover

import "time"

// maxPoints bounds the timeline, however long the run is. It is even.
const maxPoints = 1200

// Point is one interval of the run, with its worst values. Times are in seconds.
type Point struct {
	From           float64 `json:"from"` // since Result.Started
	Seconds        float64 `json:"seconds"`
	Grants         int     `json:"grants"`                // of short locks
	SlowestGrant   float64 `json:"slowest_grant_seconds"` // 0 if there was none
	Unserved       int     `json:"clients_unserved"`
	LeastLeaseLeft float64 `json:"least_lease_left_seconds"`
}

// merge returns one point for p and the point that follows it.
func (p Point) merge(next Point) Point {
	return Point{
		From: p.From, Seconds: p.Seconds + next.Seconds, Grants: p.Grants + next.Grants,
		SlowestGrant:   max(p.SlowestGrant, next.SlowestGrant),
		Unserved:       max(p.Unserved, next.Unserved),
		LeastLeaseLeft: min(p.LeastLeaseLeft, next.LeastLeaseLeft),
	}
}

// timeline begins with a point per tick, and halves its resolution whenever it is full.
type timeline struct {
	points   []Point
	current  Point // what has happened since the last tick
	ticks    int
	halvings int
}

func (t *timeline) addGrant(latency time.Duration) {
	t.current.Grants++
	t.current.SlowestGrant = max(t.current.SlowestGrant, latency.Seconds())
}

func (t *timeline) addTick(elapsed time.Duration, unserved int, leaseLeft time.Duration) {
	p := t.current
	p.Seconds = elapsed.Seconds() - p.From
	p.Unserved = max(p.Unserved, unserved)
	p.LeastLeaseLeft = leaseLeft.Seconds()
	t.current = Point{From: elapsed.Seconds()}
	if t.ticks>>t.halvings == maxPoints {
		t.halve()
	}
	if i := t.ticks >> t.halvings; i < len(t.points) {
		t.points[i] = t.points[i].merge(p)
	} else {
		t.points = append(t.points, p)
	}
	t.ticks++
}

func (t *timeline) halve() {
	for i := range maxPoints / 2 {
		t.points[i] = t.points[2*i].merge(t.points[2*i+1])
	}
	t.points = t.points[:maxPoints/2]
	t.halvings++
}
