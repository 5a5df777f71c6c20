package state

import (
	"cmp"
	"slices"
)

// Frozen is the state of a Machine at one index. It never changes, so any goroutine may read it while the Machine
// applies further entries.
type Frozen struct {
	head  []byte // the snapshot's bytes before the holds
	keys  int    // Machine.Len
	holds pageList
}

// Freeze returns the current state. It copies no hold, and so takes only microseconds (pages.go).
func (m *Machine) Freeze() *Frozen {
	return &Frozen{head: m.snapshotHead(), keys: m.Len(), holds: m.holds.pages.freeze()}
}

// Held yields every hold: the exclusive ones in no order, and then the shared ones in token order.
func (f *Frozen) Held(yield func(Held) bool) {
	var shared []*Held
	for h := range f.holds.all {
		if h.Limit != 0 {
			shared = append(shared, h)
		} else if !yield(*h) {
			return
		}
	}
	yieldByToken(shared, yield)
}

func yieldByToken(holds []*Held, yield func(Held) bool) {
	slices.SortFunc(holds, func(a, b *Held) int { return cmp.Compare(a.Token, b.Token) })
	for _, h := range holds {
		if !yield(*h) {
			return
		}
	}
}
