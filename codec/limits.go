package codec

// Limits of protocol 1, in bytes unless noted.
const (
	MaxFrame = 192 // longest frame without its '\n' (§1.2); at MaxFrame+1 bytes without one it is line_too_long
	MaxKey   = 128 // longest key (§2); the shortest is 1 byte

	MinLease = 1   // shortest lease, in seconds (§2)
	MaxLease = 250 // longest lease, in seconds (§2); 251..255 are reserved
	MaxWait  = 255 // longest wait, in seconds (§2): every value of the byte is legal, and 0 never queues
)

// Header sizes: the bytes before a frame's text, including the op (§1).
const (
	acquireHead = 1 + 1 + 1 + 8 // op wait lease owner
	releaseHead = 1 + 8         // op token
	extendHead  = 1 + 8 + 4     // op token seconds

	wideAcquireHead = 1 + 2 + 2 + 8 // an acquire in the Wide dialect
	grantedHead     = 1 + 8 + 8     // op token owner
	answerHead      = 1 + 8         // op owner, or op token
	noticeHead      = 1             // op only: OpMoved, OpLeader and OpError
)

// MaxGranted is the size of the largest grant with its '\n' (§1.2). No reply about a key is longer.
const MaxGranted = grantedHead + MaxKey + 1
