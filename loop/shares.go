package loop

import (
	"sync/atomic"

	"ticketing.example/internal/queue"
	"ticketing.example/shard"
)

// With ACCESS_FILE, the budgets of acquires and releases in flight are divided among teams. A team
// takes a place while it has fewer than are left below the budget's ceiling. So one team gets half,
// n busy teams get 1/(n+1) each, and there is room for one more. A team's first place may come from
// a reserve above the ceiling. A session without a place waits, and those that wait are served in turn.

// team is a user, or all clients of AUTH_SECRET, or the HTTP API of one node. A reload keeps it.
type team struct {
	shares   [places]share
	getsBusy bool // AUTH_SECRET: its acquires are refused, as without ACCESS_FILE
	clients  teamClients
}

// share is a team's part of one budget.
type share struct {
	place   place
	used    atomic.Int32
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
		t.shares[p].place, t.shares[p].lines = p, make([]shareLine, loops)
	}
	return t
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
func (l *loop) takeShare(s *session, p place) bool {
	sh, turns := &s.team.shares[p], &l.shareTurns
	inTurn := turns.now == sh && turns.left > 0
	taken := inTurn || sh.waiting.Load() == 0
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
	sh.used.Add(1)
	l.slots[s.id.Slot].owed++
	return true
}

func (l *loop) awaitTurn(s *session, sh *share) {
	line := &sh.lines[l.idx]
	s.pause, s.awaitsShare = untilRead, true
	line.sessions.Push(s)
	if sh.waiting.Add(1); !line.listed {
		line.listed = true
		l.shareTurns.due.Push(sh)
		l.awaitRoom(sh)
	}
}

// awaitRoom has the loop woken when a share has room. See awaitReleasePlace for the order.
func (l *loop) awaitRoom(sh *share) {
	l.waitsForLane.Store(true)
	l.srv.laneAwaited.Store(true)
	if l.hasRoom(sh) {
		l.wake()
	}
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

// serveShares gives each share that is waited for one turn. A pass hands out few places, so that
// other loops get theirs too.
func (l *loop) serveShares() {
	turns := &l.shareTurns
	waiting := turns.due.Len()
	for range waiting {
		if sh := turns.due.Pop(); l.serveShare(sh, max(1, passSessions/waiting)) {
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
	for resumed < most && line.Len() > 0 && ((*line.At(0)).state != open || l.hasRoom(sh)) {
		s := line.Pop()
		sh.waiting.Add(-1)
		if s.awaitsShare = false; s.state == open {
			resumed++
			l.resumeInTurn(s, sh)
		}
	}
	return resumed > 0
}

func (l *loop) resumeInTurn(s *session, sh *share) {
	l.shareTurns.now, l.shareTurns.left = sh, turnPlaces
	l.resume(s)
	l.shareTurns.now = nil
	l.touch(s)
}
