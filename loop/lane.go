package loop

// A release that must wait for another loop, or for the log of a cluster, takes
// one of 512 places (§7). When there is none its session waits: the release and all
// input behind it stay unserved, in order, until places are free (§4.3).

// takeReleasePlace reports whether there was a place. Without one s is put on the
// list of sessions that wait.
func (l *loop) takeReleasePlace(s *session) bool {
	if s.team != nil {
		return l.takeShare(s, releasePlace)
	}
	return l.srv.budgets.Releases.TryTake() || l.awaitReleasePlace(s)
}

// awaitReleasePlace announces that s waits, and then tries again, because a place may have
// been freed meanwhile: freeReleasePlaces looks at the announcement after it has freed
// places, so one of the two sees the other.
func (l *loop) awaitReleasePlace(s *session) bool {
	l.waitsForLane.Store(true)
	l.srv.laneAwaited.Store(true)
	if l.srv.budgets.Releases.TryTake() {
		return true
	}
	s.pause = untilRelease
	l.lane = append(l.lane, s)
	return false
}

// freeReleasePlaces gives places back.
func (srv *Server) freeReleasePlaces(n int) {
	srv.budgets.Releases.Give(n)
	srv.wakeForPlaces()
}

// wakeForPlaces wakes the loops whose sessions wait for a place. Usually no session waits,
// and this costs one load.
func (srv *Server) wakeForPlaces() {
	if !srv.laneAwaited.Load() {
		return
	}
	srv.laneAwaited.Store(false)
	for _, l := range srv.loops {
		if l.waitsForLane.Swap(false) {
			l.wake()
		}
	}
}
