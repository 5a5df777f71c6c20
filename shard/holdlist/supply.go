package holdlist

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// Holds is how many holds of single keys fit into new lists, however they are spread over the shards.
	Holds = 16384

	// supplySize is the number of cells that the lists of a server share. It leaves room for keys that move between shards.
	supplySize = 2 * Holds

	// blockSize is how many cells a list takes at a time.
	blockSize = 16

	// retryInterval is the least time between a list's failed reservation and its next one.
	retryInterval = time.Second
)

// ErrFull says that the lists have taken all cells.
var ErrFull = errors.New("the page of holds is full, because too many locks are or were held")

// MinSize returns the bytes of that many lists without cells.
func MinSize(lists int) int { return lists * headerSize }

// MaxSize returns the bytes to which that many lists can grow together.
func MaxSize(lists int) int { return MinSize(lists) + supplySize*cellSize }

// supply is the array of cells from which all lists of a server take their blocks, in ascending order. So the memory in
// use follows the number of holds, and one shard can list as many as all together. A list never returns a block.
type supply struct {
	claimed atomic.Int64 // the cells before this index belong to lists; it may exceed the array's length
	offset  int          // where the array begins in the memory
	reserve func(offset, size int) error
}

// block is a range of indexes in the supply.
type block struct{ from, to int }

func (b block) size() int { return b.to - b.from }

// MakeRoom takes blocks until the list has that many free cells, and reports whether it has. If not, Shortage says why.
func (l *List) MakeRoom(cells int) bool {
	for len(l.free) < cells {
		unclaimed := max(0, len(l.cells)-int(l.supply.claimed.Load()))
		if len(l.free)+l.claim.size()+unclaimed < cells {
			l.shortage = ErrFull
			return false
		}
		if l.clock < l.retryAt {
			return false
		}
		if err := l.takeBlock(); err != nil {
			l.shortage = err
			l.retryAt = l.clock.Add(retryInterval)
			return false
		}
	}
	return true
}

// Shortage returns why the list has last lacked room.
func (l *List) Shortage() error { return l.shortage }

// takeBlock adds a block to the free cells. After an error, the list keeps its claim for the next call.
func (l *List) takeBlock() error {
	if l.claim.size() == 0 {
		to := int(l.supply.claimed.Add(blockSize))
		l.claim = block{min(to-blockSize, len(l.cells)), min(to, len(l.cells))}
	}
	b := l.claim
	if b.size() == 0 { // another list has just taken the last block
		return ErrFull
	}
	if err := l.supply.reserve(l.supply.offset+b.from*cellSize, b.size()*cellSize); err != nil {
		return err
	}
	l.claim = block{}
	l.taken += b.size()
	l.free = slices.Grow(l.free, l.taken-len(l.free)) // so that Remove never allocates
	for i := b.to - 1; i >= b.from; i-- {
		l.cells[i].token = noToken
		l.cells[i].list = l.number
		l.free = append(l.free, Ref(i+1))
	}
	l.header.extent.set(packExtent(l.taken, b.to))
	return nil
}

// packExtent joins the number of a list's cells, and the index behind its last one.
func packExtent(cells, end int) uint64 { return uint64(cells)<<32 | uint64(end) }

func unpackExtent(word uint64) (cells, end int) { return int(word >> 32), int(uint32(word)) }

// extentSalt depends on the number of lists, so that no damage to that number can hide a list.
func extentSalt(lists int) uint64 { return 0xce11_5a17_ce11_5a17 ^ scramble(uint64(lists)) }
