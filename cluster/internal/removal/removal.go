// Package removal decides when a node that was removed from its cluster may stop. It is pure: package cluster and the
// simulation tell it what the hellos show.
//
// A voter counts the removed node towards its quorum until it learns that the removal is committed. If the leader is
// lost before that, the voter may need the removed node to elect the next one. So that node goes on voting until the
// others know. That is as safe as the vote of a node that has not heard of its removal yet.
package removal

import "time"

// MaxWait is how long a removed node waits for the others, counted anew at each start. It is several elections long.
const MaxWait = 10 * time.Second

// Voters counts the remaining voters by their answers to the last hello.
type Voters struct {
	Aware   int // they no longer list the removed node
	Unaware int // they still do
	Silent  int
}

// MayStop reports whether a quorum knows of the removal, and so does every voter that answers; or else whether the
// node has waited long enough.
func MayStop(v Voters, waited time.Duration) bool {
	if waited >= MaxWait {
		return true
	}
	quorumAnswers := v.Silent == 0 || v.Aware > v.Silent
	return v.Unaware == 0 && quorumAnswers
}
