//go:build debug

package core

import (
	"testing"

	"ticketing.example/internal/base/invariants"
	"ticketing.example/internal/replica"
)

func TestDebugBites(t *testing.T) {
	for name, mistake := range map[string]func(*Core){
		"a turn is submitted twice":         func(c *Core) { c.Submit(replica.Turn{Seq: 1, Epoch: c.epoch}) },
		"a confirmation before the commit":  func(c *Core) { c.propose(); c.turns.pop(c.turns.at(c.turns.head)) },
		"a confirmation of no turn":         func(c *Core) { c.turns.toConfirm[0] = 2; c.confirm() },
		"an epoch begins with an old turn":  func(c *Core) { c.serve() },
		"a proposal in another term's name": func(c *Core) { c.leadTerm--; c.propose() },
	} {
		t.Run(name, func(t *testing.T) {
			leader := newNet(t, 3).elect(1)
			leader.submit(0, 1, grant("a", 1))
			defer func() {
				if _, ok := recover().(invariants.Violation); !ok {
					t.Error("not found")
				}
			}()
			mistake(leader.Core)
		})
	}
}
