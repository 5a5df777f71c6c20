package codec

// Dialect is how a client writes acquires. Clients that were published before this
// server, up to version 0.3, give wait and lease two bytes each (§1.11). They always
// answer the greeting with a digest.
type Dialect uint8

const (
	// Standard: wait and lease have one byte each.
	Standard Dialect = iota
	// Undecided: the client has sent a digest. Its first acquire decides.
	Undecided
	// Wide: wait and lease have two bytes each.
	Wide
	// PreferStandard is Undecided, but a first acquire that is legal in both dialects is Standard.
	PreferStandard
)

// ParseRequest is [ParseRequest] for the requests of one connection.
func (d *Dialect) ParseRequest(b []byte, r *Request) (n int, reason Reason) {
	if *d == Standard || *d == Wide {
		return parseRequest(b, r, *d == Wide)
	}
	if *d == PreferStandard {
		_, reason = parseRequest(b, r, false)
	}
	if looksWide(b) && (*d == Undecided || reason != ReasonNone) {
		switch n, reason = parseRequest(b, r, true); {
		case n > 0 || reason == ReasonBadLease:
			*d = Wide
			return n, reason
		case reason == ReasonNone: // it is not whole
			return 0, reason
		}
	}
	n, reason = parseRequest(b, r, false)
	if n > 0 && r.Op == OpAcquire {
		*d = Standard
	}
	return n, reason
}

// looksWide reports whether b begins like an acquire with two bytes each for a wait
// and a lease below 256. With one byte each that is a wait of 0 and an owner from
// 2^48 to 2^56.
func looksWide(b []byte) bool {
	return len(b) > 4 && Op(b[0]) == OpAcquire && b[1] == 0 && b[3] == 0 && b[4] != 0
}

// wideTimes returns the wait and the lease of an acquire that has two bytes for
// each. A wait of 0 means for ever there: it becomes the longest one that there is.
// A lease that is too long becomes 0, which is as illegal.
func wideTimes(b []byte) (wait, lease uint8) {
	wait, lease = b[2], b[4]
	if b[1] != 0 || wait == 0 {
		wait = MaxWait
	}
	if b[3] != 0 {
		lease = 0
	}
	return wait, lease
}
