//go:build debug

package loop

import (
	"testing"

	"ticketing.example/codec"
	"ticketing.example/internal/base/invariants"
	"ticketing.example/shard"
)

// In a debug build, each of these programming errors fails an assertion.
func TestDebugBuildCatchesProgrammingErrors(t *testing.T) {
	srv, _ := startLeader(t, 1, nil)
	dial(t, srv)
	l := srv.loops[0]
	for name, mistake := range map[string]func(s *session){
		"an answer to no request":   func(s *session) { l.answer(&message{session: s.id, outcome: shard.Parked}) },
		"the end of no wait":        func(s *session) { l.answer(&message{session: s.id, kind: waitResult, outcome: shard.Undone}) },
		"storing what is not asked": func(s *session) { l.answer(&message{session: s.id, outcome: shard.Pending}) },
		"a step back":               func(s *session) { l.enter(s, authenticating) },
		"level 2 without a hello":   func(s *session) { s.state, s.parser.Level2 = open, true; l.dispatch(s, &request{}) },
		"a reply after the end":     func(s *session) { s.state = flushing; l.reply(s, &message{}, codec.StatusBusy) },
		"a confirmation of no turn": func(*session) { srv.Confirm(0, 1); l.member.postConfirmed() },
	} {
		panicked := runOnLoop(l, func() (p any) {
			s := l.slots[0].session
			defer func(state state, wire codec.Wire) {
				p = recover()
				s.state, s.parser, s.inFlight, s.awaitingDisk, s.parked, s.interruption = state, wire, 0, 0, 0, uninterrupted
			}(s.state, s.parser)
			mistake(s)
			return nil
		})
		if _, ok := panicked.(invariants.Violation); !ok {
			t.Errorf("%s: the recovered panic is %v, want a failed assertion (invariants.Violation)", name, panicked)
		}
	}
}
