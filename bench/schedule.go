package bench

// schedule gives the start times of one worker's acquire attempts in open-loop (fixed-rate) mode. Attempt n is due
// at first + n*gap, however late the earlier attempts were.
type schedule struct {
	first float64 // ns
	gap   float64 // ns between two attempts of this worker
	n     int64   // attempts that were begun
}

// newSchedule returns the schedule of worker i, when all workers together start rate attempts per second. The
// workers' schedules are staggered, so that the combined attempts are evenly spaced.
func newSchedule(start int64, rate float64, i, all int) schedule {
	each := 1e9 / rate
	return schedule{first: float64(start) + each*float64(i), gap: each * float64(all)}
}

// due is the instant of the next attempt.
func (s *schedule) due() int64 { return int64(s.first + s.gap*float64(s.n)) }

// missed returns the number of attempts that were due before the given time and have not started.
func (s *schedule) missed(before int64) (n int64) {
	late := float64(before) - (s.first + s.gap*float64(s.n))
	if late <= 0 {
		return 0
	}
	n = int64(late / s.gap)
	if int64(s.first+s.gap*float64(s.n+n)) < before { // round up
		n++
	}
	return n
}

// skipTo drops the attempts that were due before the given time.
func (s *schedule) skipTo(at int64) { s.n += s.missed(at) }

// firstDueFrom returns the instant of the first attempt that is not due before the given time.
func (s *schedule) firstDueFrom(at int64) int64 {
	rest := *s
	rest.skipTo(at)
	return rest.due()
}
