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

// tenant is a user, or all clients of AUTH_SECRET, or the HTTP API of one node. A reload keeps it.
type tenant struct {
	budgets  [permitKinds]userBudget
	getsBusy bool // AUTH_SECRET: its acquires are refused, as without ACCESS_FILE
	clients  tenantClients
}

// userBudget is a team's part of one budget, or the release lane.
type userBudget struct {
	kind    permitKind
	perPass int           // how many sessions a loop resumes in one pass
	used    atomic.Int32  // the lane does not count: so it always reaches the reserve, which is the whole budget
	waiting atomic.Int32  // sessions, on all loops
	queues  []budgetQueue // by loop; only that loop touches its own
}

type budgetQueue struct {
	sessions queue.Queue[*session]
	listed   bool // in the loop's shareTurns.due
}

// budgetScheduler is a loop's side of all shares.
type budgetScheduler struct {
	due       queue.Queue[*userBudget] // with sessions that wait here, the one that has waited longest first
	served    []*userBudget            // in this pass
	current   *userBudget              // whose session is being resumed
	allowance int                      // places that this session may take ahead of those that wait
}

func newTenant(loops int) *tenant {
	t := &tenant{}
	for p := acquirePermit; p < permitKinds; p++ {
		t.budgets[p] = userBudget{kind: p, perPass: sessionsPerPass, queues: make([]budgetQueue, loops)}
	}
	return t
}

func newReleaseLane(loops int) *userBudget {
	return &userBudget{kind: releasePermit, perPass: budgetLevels[releasePermit].reserve, queues: make([]budgetQueue, loops)}
}

func (l *loop) setTenant(s *session, t *tenant) { s.tenant, l.slots[s.id.Slot].tenant = t, t }

// level is the use of the budget below which the team may take a place.
func (budget *userBudget) level() int {
	if used := int(budget.used.Load()); used > 0 {
		return budgetLevels[budget.kind].ceiling - used
	}
	return budgetLevels[budget.kind].reserve
}

func (l *loop) hasRoom(budget *userBudget) bool {
	if budget.kind == acquirePermit {
		return l.srv.budgets.Acquires.Used() < budget.level()
	}
	return l.srv.budgets.Releases.Used() < budget.level()
}

// takePermit takes a place for a request of s, or makes s wait for its turn.
func (l *loop) takePermit(s *session, m *message, p permitKind) bool {
	budget, scheduler := l.srv.releaseLane, &l.scheduler
	if s.tenant != nil {
		budget = &s.tenant.budgets[p]
	}
	resumed := scheduler.current == budget && scheduler.allowance > 0
	taken := s.tenant == nil || resumed || budget.waiting.Load() == 0
	if level := budget.level(); p == acquirePermit {
		taken = taken && l.srv.budgets.Acquires.TakeBelow(l.now, level)
	} else {
		taken = taken && l.srv.budgets.Releases.TakeBelow(level)
	}
	if !taken {
		l.queueForPermit(s, budget)
		return false
	}
	if resumed {
		scheduler.allowance--
	}
	if m.permit = p; s.tenant != nil {
		budget.used.Add(1)
		l.slots[s.id.Slot].permits++
	}
	return true
}

func (l *loop) queueForPermit(s *session, budget *userBudget) {
	q := &budget.queues[l.idx]
	s.pause = untilPermit
	q.sessions.Push(s)
	if budget.waiting.Add(1); !q.listed {
		q.listed = true
		l.scheduler.due.Push(budget)
		l.awaitRoom(budget)
	}
}

// awaitRoom has the loop woken when a share has room. It announces the wait and then looks again;
// wakeForPermits looks at the announcement after places were freed. So one of the two sees the other.
func (l *loop) awaitRoom(budget *userBudget) {
	l.awaitsPermits.Store(true)
	l.srv.permitsAwaited.Store(true)
	if l.hasRoom(budget) {
		l.wake()
	}
}

// wakeForPermits wakes the loops whose sessions wait for a place. Usually no session waits,
// and this costs one load.
func (srv *Server) wakeForPermits() {
	if !srv.permitsAwaited.Load() {
		return
	}
	srv.permitsAwaited.Store(false)
	for _, l := range srv.loops {
		if l.awaitsPermits.Swap(false) {
			l.wake()
		}
	}
}

func (srv *Server) freeReleasePermits(n int) {
	srv.budgets.Releases.Give(n)
	srv.wakeForPermits()
}

// returnTenantPermit takes the place of an answered request from its team. The session may be gone: its
// slot is kept until now, or a team could shed its count by reconnecting. So if the slot has
// another session by now, the request counted against no team.
func (l *loop) returnTenantPermit(id shard.Session, p permitKind) {
	sl := &l.slots[id.Slot]
	if sl.gen != id.Gen || p == acquirePermit && sl.tenant.getsBusy {
		return
	}
	sl.tenant.budgets[p].used.Add(-1)
	if sl.permits--; sl.permits == 0 && sl.session == nil {
		l.freeSlots = append(l.freeSlots, id.Slot)
	}
}

// serveBudgets gives each share that is waited for one turn. A pass hands out few of a team's places, so that
// other loops get theirs too.
func (l *loop) serveBudgets() {
	scheduler := &l.scheduler
	waiting := scheduler.due.Len()
	for range waiting {
		if budget := scheduler.due.Pop(); l.serveBudget(budget, max(1, budget.perPass/waiting)) {
			scheduler.served = append(scheduler.served, budget)
		} else {
			l.relist(budget)
		}
	}
	for _, budget := range scheduler.served {
		l.relist(budget)
	}
	clear(scheduler.served)
	scheduler.served = scheduler.served[:0]
}

func (l *loop) relist(budget *userBudget) {
	q := &budget.queues[l.idx]
	if q.listed = q.sessions.Len() > 0; q.listed {
		l.scheduler.due.Push(budget)
		l.awaitRoom(budget)
	}
}

// serveBudget resumes up to a number of sessions, and reports whether there was room for any.
func (l *loop) serveBudget(budget *userBudget, most int) bool {
	q, resumed := &budget.queues[l.idx].sessions, 0
	for resumed < most && q.Len() > 0 && ((*q.At(0)).state != open || l.hasRoom(budget)) && !l.thread.Load().broken {
		s := q.Pop()
		budget.waiting.Add(-1)
		if s.state == open {
			resumed++
			l.resumeForPermit(s, budget)
			l.scheduler.current, l.current = nil, nil
		}
	}
	return resumed > 0
}

// resumeForPermit settles s ahead of the others, because the room that is left decides who is next.
func (l *loop) resumeForPermit(s *session, budget *userBudget) {
	defer l.recoverPanic() // here, or sh would never be listed again
	l.scheduler.current, l.scheduler.allowance, l.current = budget, permitsPerResume, s
	l.endPause(s)
	l.flushSession(s)
}
