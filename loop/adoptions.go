package loop

import (
	"bytes"

	"ticketing.example/shard"
)

// adoptions has the key sets (several keys under one token) that are being adopted, each with the requests
// about its token that have arrived meanwhile.
//
// After a crash, an extension with a pre-crash token makes that token the holder again (shard/pause.go). For a
// key set this adoption takes time, because it needs the shards of all its keys. A request that ran meanwhile
// would wrongly be told that the token holds nothing, so it waits here.
type adoptions map[holdID][]message

// holdID identifies a hold. The token is not enough: after a crash a client can claim any key with it.
type holdID struct {
	token uint64
	keys  string
}

// begin records that the extension m has started the adoption of its set.
func (a adoptions) begin(m *message) { a[holdID{m.Token, string(m.Keys)}] = nil }

// has reports whether the request m is about a set that is being adopted.
func (a adoptions) has(m *message) bool {
	if len(a) == 0 { // nearly always
		return false
	}
	_, ok := a[holdID{m.Token, string(m.Keys)}]
	return ok
}

// postpone queues a copy of m until the adoption of its set is over. It sets m.outcome to Pending, so that no answer
// is sent now.
func (a adoptions) postpone(m *message) {
	saved := *m
	saved.Keys = bytes.Clone(m.Keys)
	id := holdID{m.Token, string(m.Keys)}
	a[id] = append(a[id], saved)
	m.outcome = shard.Pending
}

// finish ends the adoption that answer is for, and returns the requests that waited for it.
func (a adoptions) finish(answer *message) []message {
	id := holdID{answer.Token, string(answer.Keys)}
	defer delete(a, id)
	return a[id]
}
