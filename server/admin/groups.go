package admin

import (
	"slices"
	"time"

	"ticketing.example/internal/config/keygroup"
	"ticketing.example/loop"
)

// This file judges the current holds by the rules of their key groups (KEY_GROUPS).

// groupOf returns the group of a hold. All keys of a set have that of the first.
func (s *Server) groupOf(hold *loop.Lock) keygroup.Group {
	if hold.Set != nil {
		return s.groups.Find([]byte(hold.Set[0]))
	}
	return s.groups.Find(hold.Key)
}

// isCountedInGroup is true for exactly one key of each granted hold.
func isCountedInGroup(hold *loop.Lock) bool {
	return isGranted(hold) && (hold.Set == nil || hold.Set[0] == string(hold.Key))
}

// isOverdue reports whether a hold has lasted longer than its group allows, and its work is not done.
func isOverdue(hold *loop.Lock, group keygroup.Group, now time.Time) bool {
	if group.OverdueAfter == 0 || hold.Kept || !isGranted(hold) {
		return false
	}
	return now.Sub(hold.Granted) > group.OverdueAfter
}

// canBeOverdue reports whether any group has a duration.
func (s *Server) canBeOverdue() bool {
	return slices.ContainsFunc(s.groups.All(), func(g keygroup.Group) bool { return g.OverdueAfter != 0 })
}

// census counts the holders of each group in one scan of the keys.
type census struct {
	table  *keygroup.Table
	epoch  uint64 // the period of leadership in which the scan began
	at     time.Time
	groups []groupHolders // in the order of table.All
}

type groupHolders struct {
	holders, overdue int
	oldestOverdue    loop.Lock // valid if overdue > 0
}

func (s *Server) newCensus(epoch uint64, now time.Time) *census {
	return &census{table: s.groups, epoch: epoch, at: now, groups: make([]groupHolders, len(s.groups.All()))}
}

// add counts a hold that passes isCountedInGroup.
func (c *census) add(hold *loop.Lock) {
	i := c.table.Index(hold.Key)
	g := &c.groups[i]
	g.holders++
	if !isOverdue(hold, c.table.All()[i], c.at) {
		return
	}
	g.overdue++
	// Tokens ascend with the grants. Unlike the times, they have no ties and are the same after a failover.
	if g.overdue == 1 || hold.Token < g.oldestOverdue.Token {
		g.oldestOverdue = *hold
		g.oldestOverdue.Key = slices.Clone(hold.Key)
	}
}
