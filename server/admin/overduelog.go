package admin

import (
	"time"

	"ticketing.example/loop"
)

// maxOverdueLines is how many holds one scan logs. Beyond that, it logs only the first hold of each further group, so
// that one application cannot hide another.
const maxOverdueLines = 20

// overdueLog logs the holds that have become overdue since the previous scan. So each is logged once, and none has to
// be remembered.
type overdueLog struct {
	server         *Server
	previous, now  time.Time       // previous is zero if that scan has not counted the holders, as on a follower
	loggedGroups   map[string]bool // by prefix
	lines, omitted int
}

func (s *Server) newOverdueLog(now time.Time) *overdueLog {
	l := &overdueLog{server: s, now: now, loggedGroups: map[string]bool{}}
	if last := s.census.Load(); last != nil {
		l.previous = last.at
	}
	return l
}

func (l *overdueLog) add(hold *loop.Lock) {
	group := l.server.groupOf(hold)
	if !isOverdue(hold, group, l.now) || isOverdue(hold, group, l.previous) {
		return
	}
	if l.lines >= maxOverdueLines && l.loggedGroups[group.Prefix] {
		l.omitted++
		return
	}
	l.lines++
	l.loggedGroups[group.Prefix] = true
	withSlot(l.server.log, hold).Warn("a hold is overdue",
		"key", escapeLabel(string(hold.Key)), "holder", l.server.holderLabel(hold), "held", l.now.Sub(hold.Granted).Round(time.Second).String(),
		"group", escapeLabel(group.Prefix), "overdue_after", group.OverdueAfter.String())
}

func (l *overdueLog) close() {
	if l.omitted > 0 {
		l.server.log.Warn("more holds are overdue: `ticketing keys --overdue` lists them", "holds", l.omitted)
	}
}
