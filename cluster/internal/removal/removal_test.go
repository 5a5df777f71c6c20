package removal

import (
	"testing"
	"time"
)

func TestMayStop(t *testing.T) {
	for voters, atOnce := range map[Voters]bool{
		{Aware: 3}:              true,
		{Aware: 2, Silent: 1}:   true,
		{Aware: 2, Silent: 2}:   false,
		{Aware: 2, Unaware: 1}:  false,
		{Unaware: 2, Silent: 1}: false,
		{Silent: 1}:             false,
	} {
		if MayStop(voters, 0) != atOnce || MayStop(voters, 10*time.Second-1) != atOnce {
			t.Errorf("%+v: want %v", voters, atOnce)
		}
		if !MayStop(voters, 10*time.Second) {
			t.Errorf("%+v: the node waits for more than 10 s", voters)
		}
	}
}
