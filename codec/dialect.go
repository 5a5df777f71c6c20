package codec

// Dialect is the format of a connection's acquire frames. Third-party clients up to version 0.3 encode wait
// and lease in two bytes each instead of one (§1.11). Such clients always answer the greeting with a digest,
// so after a digest the server detects the format from the first acquire, and keeps it for the connection.
type Dialect uint8

const (
	// Standard has one byte each for wait and lease.
	Standard Dialect = iota
	// Undecided waits for the first acquire, and tries Wide first if the frame looks like it (LEGACY_CLIENTS=true).
	Undecided
	// Wide has two bytes each for wait and lease.
	Wide
	// PreferStandard, the default after a digest, is like Undecided, but chooses Standard if the first acquire is
	// valid in both formats.
	PreferStandard
)

// ParseRequest is [ParseRequest] in the dialect d. The first acquire sets d to Standard or Wide.
func (d *Dialect) ParseRequest(b []byte, r *Request) (n int, reason Reason) {
	if *d == Standard || *d == Wide {
		return parseRequest(b, r, *d == Wide)
	}
	if *d == PreferStandard {
		_, reason = parseRequest(b, r, false)
	}
	// Try Wide, unless the bytes are valid as Standard and that is preferred.
	if looksWide(b) && (*d == Undecided || reason != ReasonNone) {
		n, reason = parseRequest(b, r, true)
		switch {
		case n > 0 || reason == ReasonBadLease: // Wide, even if its lease is refused
			*d = Wide
			return n, reason
		case reason == ReasonNone: // the frame is incomplete
			return 0, reason
		}
	}
	n, reason = parseRequest(b, r, false)
	if n > 0 && r.Op == OpAcquire {
		*d = Standard
	}
	return n, reason
}

// looksWide reports whether b begins like a Wide acquire whose wait (bytes 1-2, big-endian) and lease (bytes 3-4)
// are below 256. Read as Standard, the same bytes are a wait of 0 and an owner in 2^48..2^56. That is rare, so
// the pattern suggests a 0.3 client (§1.11).
func looksWide(b []byte) bool {
	return len(b) > 4 && Op(b[0]) == OpAcquire && b[1] == 0 && b[3] == 0 && b[4] != 0
}

// wideTimes returns the wait and the lease of a Wide acquire. A wait above 255 becomes MaxWait, and so does 0,
// which means forever in that format. A lease above 255 becomes 0, so that it is rejected.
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
