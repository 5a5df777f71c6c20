package gateway

import (
	"testing"

	"ticketing.example/internal/test/servertest"
)

func (c *caller) wantSlot(a answer, slots uint64, token uint64) {
	c.t.Helper()
	if a.Slot == nil || *a.Slot != token%slots {
		c.t.Fatalf("the answer is %+v, want the slot %d", a.result, token%slots)
	}
}

func TestSlots(t *testing.T) {
	t.Parallel()
	s, c := start(t, "STATE_DIR="+servertest.StateDir(t))
	const slots = 3
	tokens := map[uint64]uint64{}
	for range slots {
		for range slots - 1 { // so that the next token has the last holder's remainder
			if a := c.want("ok", "acquire", `{"key":"other","shared":true}`); a.Slot != nil {
				t.Errorf("a reader has the slot %d, want none", *a.Slot)
			}
		}
		a := c.want("ok", "acquire", `{"key":"gpu","slots":3,"lease_seconds":250}`)
		c.wantSlot(a, slots, a.Token)
		tokens[*a.Slot] = a.Token
	}
	if len(tokens) != slots {
		t.Fatalf("the tokens by slot are %v, want %d slots", tokens, slots)
	}
	c.want("timeout", "acquire", `{"key":"gpu","slots":3}`)
	c.want("timeout", "acquire", `{"key":"gpu","limit":3}`)
	const extend = `{"key":"gpu","token":"%d","slots":%d,"lease_seconds":250}`
	c.want("not_held", "extend", extend, tokens[0], 4)
	c.want("not_held", "extend", extend, tokens[0], 1)
	c.wantSlot(c.want("ok", "extend", extend, tokens[0], slots), slots, 0)
	c.wantSlot(c.want("ok", "acquire", `{"key":"one","slots":1}`), 1, 0)

	// Two clients believe that they have slot 1, and the server has forgotten both.
	c.want("ok", "release", `{"key":"gpu","token":"%d"}`, tokens[1])
	successor := c.want("ok", "acquire", `{"key":"gpu","slots":3,"lease_seconds":250}`)
	c.wantSlot(successor, slots, 1)
	s.CrashHost()
	s.Restart()
	c.want("ok", "extend", extend, tokens[1], slots)
	c.want("ok", "extend", extend, successor.Token, slots)
	c.want("not_held", "extend", extend, tokens[1], slots)
}
