package codec

// Op is the first byte of a frame. A, R and K mean one thing in a request and
// another in a reply, so each has two names.
type Op byte

// Ops of requests, client to server (§1).
const (
	OpAcquire   Op = 'A'
	OpRelease   Op = 'R'
	OpExtend    Op = 'K'  // extend a lease; only on servers with MAX_HOLD (§4.6)
	OpKeepAlive Op = '\n' // a lone '\n' from either side: ignored, never answered
)

// Ops of replies, server to client (§1).
const (
	OpGranted  Op = 'A'
	OpTimeout  Op = 'T' // the wait timed out
	OpBusy     Op = 'B' // the server has reached one of its limits
	OpReleased Op = 'R'
	OpExtended Op = 'K'
	OpNotHeld  Op = 'N' // the token does not hold the key, or its lease was not extended
	OpMoved    Op = 'M' // cluster only (§9): redirect to the leader; the server closes the connection
	OpLeader   Op = 'L' // cluster only (§9): unsolicited notice of the leader's client address
	OpError    Op = 'E' // the server closes the connection (§6)
)
