package loop

import (
	"encoding/binary"

	"github.com/valyala/bytebufferpool"
)

// The ledger of an output says where its frames end and which of them are grants, in any
// protocol. It is bytes, so that it shares the pool of the frames. An item is size(2) kind(1),
// and for a grant also token(8) keysLen(2) keys.

type itemKind uint8

const (
	handshakeItem itemKind = iota
	replyItem
	grantItem
)

type ledgerItem struct {
	size  int // of the frame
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

func cutItem(ledger []byte) (it ledgerItem, rest []byte) {
	it, rest = ledgerItem{size: int(binary.LittleEndian.Uint16(ledger)), kind: itemKind(ledger[2])}, ledger[3:]
	if it.kind == grantItem {
		end := 10 + int(binary.LittleEndian.Uint16(rest[8:]))
		it.token, it.keys, rest = binary.LittleEndian.Uint64(rest), rest[10:end], rest[end:]
	}
	return it, rest
}

// unsentGrants calls f for each grant that the client cannot have read whole.
func (o *output) unsentGrants(f func(keys []byte, token uint64)) {
	if o.ledger == nil {
		return
	}
	for it, rest := (ledgerItem{}), o.ledger.B; len(rest) > 0; {
		if it, rest = cutItem(rest); it.kind == grantItem {
			f(it.keys, it.token)
		}
	}
}
