package loop

import (
	"sync/atomic"

	"ticketing.example/internal/queue"
	"ticketing.example/shard"
)

// A request that must wait for another loop, or for the log of a cluster, takes a place in the budget
// of acquires or of releases (§7). Without a place its session waits in the line of a share: the request
// and all input behind it stay unserved until its turn (§4.3). Sessions without a team have one
// share, the whole release lane. They wait only while it is full, and their acquires are refused instead.
//
// With ACCESS_FILE, the budgets of acquires and releases in flight are divided among teams. A team
// takes a place while it has fewer than are left below the budget's ceiling. So one team gets half,
// n busy teams get 1/(n+1) each, and there is room for one more. A team's first place may come from
// a reserve above the ceiling.

// team is a user, or all clients of AUTH_SECRET, or the HTTP API of one node. A reload keeps it.
type team struct {
	shares   [places]share
	getsBusy bool // AUTH_SECRET: its acquires are refused, as without ACCESS_FILE
	clients  teamClients
}

// share is a team's part of one budget, or the release lane.
type share struct {
	place   place
	pass    int          // how many sessions a loop resumes in one pass
	used    atomic.Int32 // the lane does not count: so it always reaches the reserve, which is the whole budget
	waiting atomic.Int32 // sessions, on all loops
	lines   []shareLine  // by loop; only that loop touches its own
}

type shareLine struct {
	sessions queue.Queue[*session]
	listed   bool // in the loop's shareTurns.due
}

// shareTurns is a loop's side of all shares.
type shareTurns struct {
	due    queue.Queue[*share] // with sessions that wait here, the one that has waited longest first
	served []*share            // in this pass
	now    *share              // whose session is being resumed
	left   int                 // places that this session may take ahead of those that wait
}

func newTeam(loops int) *team {
	t := &team{}
	for p := acquirePlace; p < places; p++ {
		t.shares[p] = share{place: p, pass: passSessions, lines: make([]shareLine, loops)}
	}
	return t
}

func newLane(loops int) *share {
	return &share{place: releasePlace, pass: shareLevels[releasePlace].reserve, lines: make([]shareLine, loops)}
}

func (l *loop) joinTeam(s *session, t *team) { s.team, l.slots[s.id.Slot].team = t, t }

// level is the use of the budget below which the team may take a place.
func (sh *share) level() int {
	if used := int(sh.used.Load()); used > 0 {
		return shareLevels[sh.place].ceiling - used
	}
	return shareLevels[sh.place].reserve
}

func (l *loop) hasRoom(sh *share) bool {
	if sh.place == acquirePlace {
		return l.srv.budgets.Acquires.Used() < sh.level()
	}
	return l.srv.budgets.Releases.Used() < sh.level()
}

// takeShare takes a place for a request of s, or makes s wait for its turn.
func (l *loop) takeShare(s *session, m *message, p place) bool {
	sh, turns := l.srv.lane, &l.shareTurns
	if s.team != nil {
		sh = &s.team.shares[p]
	}
	inTurn := turns.now == sh && turns.left > 0
	taken := s.team == nil || inTurn || sh.waiting.Load() == 0
	if level := sh.level(); p == acquirePlace {
		taken = taken && l.srv.budgets.Acquires.TakeBelow(l.now, level)
	} else {
		taken = taken && l.srv.budgets.Releases.TakeBelow(level)
	}
	if !taken {
		l.awaitTurn(s, sh)
		return false
	}
	if inTurn {
		turns.left--
	}
	if m.place = p; s.team != nil {
		sh.used.Add(1)
		l.slots[s.id.Slot].owed++
	}
	return true
}

func (l *loop) awaitTurn(s *session, sh *share) {
	line := &sh.lines[l.idx]
	s.pause = untilPlace
	line.sessions.Push(s)
	if sh.waiting.Add(1); !line.listed {
		line.listed = true
		l.shareTurns.due.Push(sh)
		l.awaitRoom(sh)
	}
}

// awaitRoom has the loop woken when a share has room. It announces the wait and then looks again;
// wakeForPlaces looks at the announcement after places were freed. So one of the two sees the other.
func (l *loop) awaitRoom(sh *share) {
	l.awaitsPlaces.Store(true)
	l.srv.placesAwaited.Store(true)
	if l.hasRoom(sh) {
		l.wake()
	}
}

// wakeForPlaces wakes the loops whose sessions wait for a place. Usually no session waits,
// and this costs one load.
func (srv *Server) wakeForPlaces() {
	if !srv.placesAwaited.Load() {
		return
	}
	srv.placesAwaited.Store(false)
	for _, l := range srv.loops {
		if l.awaitsPlaces.Swap(false) {
			l.wake()
		}
	}
}

func (srv *Server) freeReleasePlaces(n int) {
	srv.budgets.Releases.Give(n)
	srv.wakeForPlaces()
}

// returnShare takes the place of an answered request from its team. The session may be gone: its
// slot is kept until now, or a team could shed its count by reconnecting. So if the slot has
// another session by now, the request counted against no team.
func (l *loop) returnShare(asker shard.Session, p place) {
	sl := &l.slots[asker.Slot]
	if sl.gen != asker.Gen || p == acquirePlace && sl.team.getsBusy {
		return
	}
	sl.team.shares[p].used.Add(-1)
	if sl.owed--; sl.owed == 0 && sl.session == nil {
		l.freeSlots = append(l.freeSlots, asker.Slot)
	}
}

// serveShares gives each share that is waited for one turn. A pass hands out few of a team's places, so that
// other loops get theirs too.
func (l *loop) serveShares() {
	turns := &l.shareTurns
	waiting := turns.due.Len()
	for range waiting {
		if sh := turns.due.Pop(); l.serveShare(sh, max(1, sh.pass/waiting)) {
			turns.served = append(turns.served, sh)
		} else {
			l.relist(sh)
		}
	}
	for _, sh := range turns.served {
		l.relist(sh)
	}
	clear(turns.served)
	turns.served = turns.served[:0]
}

func (l *loop) relist(sh *share) {
	line := &sh.lines[l.idx]
	if line.listed = line.sessions.Len() > 0; line.listed {
		l.shareTurns.due.Push(sh)
		l.awaitRoom(sh)
	}
}

// serveShare resumes up to a number of sessions, and reports whether there was room for any.
func (l *loop) serveShare(sh *share, most int) bool {
	line, resumed := &sh.lines[l.idx].sessions, 0
	for resumed < most && line.Len() > 0 && ((*line.At(0)).state != open || l.hasRoom(sh)) && !l.thread.Load().broken {
		s := line.Pop()
		sh.waiting.Add(-1)
		if s.state == open {
			resumed++
			l.giveTurn(s, sh)
			l.shareTurns.now, l.current = nil, nil
		}
	}
	return resumed > 0
}

// giveTurn settles s ahead of the others, because the room that is left decides who is next.
func (l *loop) giveTurn(s *session, sh *share) {
	defer l.survive() // here, or sh would never be listed again
	l.shareTurns.now, l.shareTurns.left, l.current = sh, turnPlaces, s
	l.endPause(s)
	l.settle(s)
}
