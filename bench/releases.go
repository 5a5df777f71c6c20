package bench

import "math/bits"

// releaseTable maps the token in a release's reply to the connection's pipeline slot that sent the release. It
// is a hash table with linear probing, and is at most half full.
type releaseTable struct {
	cells []uint16 // slot+1; 0: empty
	shift uint     // reduces a 64-bit hash to a cell index
}

func newReleaseTable(slots int) releaseTable {
	size := powerOfTwo(max(2*slots, 2))
	return releaseTable{cells: make([]uint16, size), shift: uint(64 - bits.TrailingZeros(uint(size)))}
}

// homeCell returns the first cell to probe for a token. Fibonacci hashing spreads consecutive tokens evenly.
func (t *releaseTable) homeCell(token uint64) int { return int(token * 0x9e3779b97f4a7c15 >> t.shift) }

func (t *releaseTable) add(slots []slot, i uint16) {
	at := t.homeCell(slots[i].token)
	for t.cells[at] != 0 {
		at = (at + 1) & (len(t.cells) - 1)
	}
	t.cells[at] = i + 1
}

// take removes and returns the slot that is releasing token for key, or -1. Several slots can have the same
// token if a faulty server granted it twice.
func (t *releaseTable) take(slots []slot, token uint64, key uint32) int {
	mask := len(t.cells) - 1
	for at := t.homeCell(token); t.cells[at] != 0; at = (at + 1) & mask {
		i := t.cells[at] - 1
		if slots[i].token == token && slots[i].key == key {
			t.deleteCell(slots, at)
			return int(i)
		}
	}
	return -1
}

// deleteCell clears a cell by backward-shift deletion: later entries move up so that probing still finds them.
func (t *releaseTable) deleteCell(slots []slot, hole int) {
	mask := len(t.cells) - 1
	for at := (hole + 1) & mask; t.cells[at] != 0; at = (at + 1) & mask {
		home := t.homeCell(slots[t.cells[at]-1].token)
		if (at-home)&mask >= (at-hole)&mask { // the hole is on this entry's probe path
			t.cells[hole] = t.cells[at]
			hole = at
		}
	}
	t.cells[hole] = 0
}
