package loop

import (
	"bytes"

	"ticketing.example/shard"
)

// adoptions are the key sets that come back after a crash and wait for other shards, each with
// the later requests about its token. Decided now, those would be told that it holds nothing.
type adoptions map[holdID][]message

// holdID names a hold. The token is not enough: after a crash a client can claim any key with it.
type holdID struct {
	token uint64
	keys  string
}

// postpone keeps a request until its set has come back, and reports whether it had to.
func (a adoptions) postpone(m *message) bool {
	later, ok := a[holdID{m.Token, string(m.Keys)}]
	if ok {
		kept := *m
		kept.Keys = bytes.Clone(m.Keys)
		a[holdID{m.Token, string(m.Keys)}], m.outcome = append(later, kept), shard.Pending
	}
	return ok
}

// finish takes the answer to an adoption, and returns the requests that waited for it.
func (a adoptions) finish(answer *message) []message {
	id := holdID{answer.Token, string(answer.Keys)}
	defer delete(a, id)
	return a[id]
}
