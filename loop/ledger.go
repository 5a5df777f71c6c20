package loop

import (
	"encoding/binary"

	"github.com/valyala/bytebufferpool"

	"ticketing.example/codec"
)

// The output of a session is a buffer of encoded frames. Its ledger records the length of each frame, and
// which frames are grants, independently of the protocol. The loop needs that to count the replies that are
// unsent after a partial write, and to release the grants that a closed connection never received (§3.10).
//
// The ledger is encoded as bytes, so that it can use the same buffer pool as the frames. An item is size(2)
// kind(1), followed for a grant by token(8) keysLen(2) keys. The keys are as in the frame, with the mask of several permits.

type itemKind uint8

const (
	handshakeItem itemKind = iota
	replyItem
	grantItem
)

type ledgerItem struct {
	size  int // the frame's length in bytes
	kind  itemKind
	token uint64
	keys  []byte
}

func addItem(ledger *bytebufferpool.ByteBuffer, size int, kind itemKind) {
	ledger.B = append(ledger.B, byte(size), byte(size>>8), byte(kind))
}

func addGrantItem(ledger *bytebufferpool.ByteBuffer, size int, token uint64, keys []byte) {
	ledger.B = append(ledger.B, byte(size), byte(size>>8), byte(grantItem), 0, 0, 0, 0, 0, 0, 0, 0, byte(len(keys)), byte(len(keys)>>8))
	binary.LittleEndian.PutUint64(ledger.B[len(ledger.B)-10:], token)
	ledger.B = append(ledger.B, keys...)
}

// cutItem decodes the first item of a ledger.
func cutItem(ledger []byte) (it ledgerItem, rest []byte) {
	it = ledgerItem{size: int(binary.LittleEndian.Uint16(ledger)), kind: itemKind(ledger[2])}
	rest = ledger[3:]
	if it.kind == grantItem {
		end := 10 + int(binary.LittleEndian.Uint16(rest[8:]))
		it.token = binary.LittleEndian.Uint64(rest)
		it.keys = rest[10:end]
		rest = rest[end:]
	}
	return it, rest
}

// unsentGrants calls f for each grant whose frame has not been written completely.
func (o *output) unsentGrants(f func(keys []byte, permits codec.Permits, token uint64)) {
	if o.ledger == nil {
		return
	}
	for it, rest := (ledgerItem{}), o.ledger.B; len(rest) > 0; {
		it, rest = cutItem(rest)
		if it.kind == grantItem {
			keys, permits := codec.CutPermits(it.keys)
			f(keys, permits, it.token)
		}
	}
}
