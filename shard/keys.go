package shard

import (
	"encoding/binary"

	"ticketing.example/internal/base/slab"
)

// maxInlineKeyLen is the longest key that is stored in its entry.
const maxInlineKeyLen = 28

// keyStore stores longer keys in blocks of 64 or 128 bytes. The entry then has the block's index in the first
// 4 bytes of its key field.
type keyStore struct {
	middle slab.Slab[[64]byte]
	long   slab.Slab[[128]byte]
}

// keyOf returns the key of an entry, valid while the entry lives.
func (b *keyStore) keyOf(e *entry) []byte {
	if e.keyLen <= maxInlineKeyLen {
		return e.key[:e.keyLen]
	}
	return b.blockOf(e)
}

func (b *keyStore) blockOf(e *entry) []byte {
	i := binary.LittleEndian.Uint32(e.key[:])
	if e.keyLen <= 64 {
		return b.middle.At(i)[:e.keyLen]
	}
	return b.long.At(i)[:e.keyLen]
}

// setKey gives a new entry its key.
func (b *keyStore) setKey(e *entry, key []byte) {
	e.keyLen = uint8(len(key))
	if len(key) <= maxInlineKeyLen {
		copy(e.key[:], key)
		return
	}
	var i uint32
	if len(key) <= 64 {
		i = b.middle.Alloc()
	} else {
		i = b.long.Alloc()
	}
	binary.LittleEndian.PutUint32(e.key[:], i)
	copy(b.blockOf(e), key)
}

// dropKey frees the key's block, if it has one.
func (b *keyStore) dropKey(e *entry) {
	if e.keyLen > maxInlineKeyLen {
		b.dropBlock(e)
	}
}

func (b *keyStore) dropBlock(e *entry) {
	switch i := binary.LittleEndian.Uint32(e.key[:]); {
	case e.keyLen <= 64:
		b.middle.Free(i)
	default:
		b.long.Free(i)
	}
}
