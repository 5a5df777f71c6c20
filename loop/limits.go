package loop

import (
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// The constants of the protocol (§1, §6, §7, §8) and of this package, each with
// its reason.
const (
	// readBuffer is how many bytes one read takes from a socket at most (§7).
	readBuffer = 4096

	// maxFrame is the longest frame or line of any protocol.
	maxFrame = max(codec.MaxLevel2Frame, codec.MaxV3Frame, auth.MaxLine)

	// maxDue is how many replies may be due to a client (§7): those that shards
	// decide, and those that are not sent. With as many its next request has to wait,
	// and its socket is not read.
	maxDue = 256

	// readTimeout is how long a client may read nothing while there are replies for
	// it (§7). Then it is disconnected, so that it does not hold its memory, and its
	// waiters their places, for ever. readerCheckInterval is how often the server looks.
	readTimeout         = 10 * time.Second
	readerCheckInterval = time.Second

	// maxRetainedOutput is the largest buffer of replies whose memory is used again. A client
	// that reads needs less; many waits that end at once need more.
	maxRetainedOutput = 64 << 10

	// maxSpareBuffers is how many such buffers a loop keeps for itself: more than a turn
	// usually needs.
	maxSpareBuffers = 32

	// maxFlushes is how many sessions the loops of a thread settle in one turn, at 10 to 30 µs of
	// system calls each, and minFlushes how many each loop may in any case.
	maxFlushes, minFlushes = 40, 5

	// taskTimeSlice is after how long a thread leaves the tasks of its other loops for the next pass.
	taskTimeSlice = 500 * time.Microsecond

	// frameTimeout is how long a begun frame may take (§1.6).
	frameTimeout = 5 * time.Second

	// lingerTimeout and lingerBytes bound the input that is read and discarded behind an E (§6).
	lingerTimeout = time.Second
	lingerBytes   = 64 << 10

	// closingTimeout is how long the answers that are due may take when a session ends
	// (§6.4). A drain has its own timeout besides.
	closingTimeout = 10 * time.Second

	// acceptRetryMin and acceptRetryMax bound the pause after a failed accept:
	// short enough to be back within a second of a shortage of descriptors.
	acceptRetryMin = 5 * time.Millisecond
	acceptRetryMax = 250 * time.Millisecond

	// logInterval is how often a condition that repeats is logged at most.
	logInterval = time.Second

	// stopTimeout is how long the event loops may take to end once all sessions
	// have ended or been cut.
	stopTimeout = 5 * time.Second

	// publishTimeout is how long a reader of snapshots waits for a busy loop before
	// it takes the last numbers of that loop.
	publishTimeout = 250 * time.Millisecond
)

// The division among teams (budgets.go, surplus.go).
const (
	// permitsPerResume is how many places a session takes in its turn, and sessionsPerPass how many sessions a
	// loop resumes in one pass. Both are small, so that every connection gets replies with each commit.
	permitsPerResume, sessionsPerPass = 4, 8

	// maxSurplus is how many connections of a user may at once try to replace another, and
	// surplusTimeout how long each has for its hellos.
	maxSurplus     = 16
	surplusTimeout = 2 * time.Second

	// silenceTimeout is when a connection counts as dead, if its client opens another. Clients that wait
	// for a reply ping every second.
	silenceTimeout = 1500 * time.Millisecond
)

// budgetLevels are the uses of a budget up to which teams take places, and their first place. For
// acquires these are the levels at which admission reopens, and the last at which it is open (§7.4).
var budgetLevels = [permitKinds]struct{ ceiling, reserve int }{acquirePermit: {3071, 3686}, releasePermit: {448, 512}}

// Hard caps and ranges of the settings (§7, operations).
const (
	MaxLoops           = 256
	MaxConnectionsCap  = 8192
	MaxWaitersCap      = 16384
	MaxTotalWaitersCap = 65536
	MaxKeysCap         = 16777216
	ClusterMaxKeys     = 65536                     // keys of a cluster; a constant, for all nodes must agree on it
	MaxFirstToken      = 9_000_000_000_000_000_000 // leaves 7000 years at a million grants per second
	MaxDrainTimeout    = 5 * time.Minute
	MaxHoldCap         = 10 * 365 * 24 * time.Hour // for ever, as far as a lock is concerned; an instant holds 292 years

	DescriptorsPerLoop   = 4  // timerfd, and at most one thread's epoll and two eventfds
	DescriptorsForItself = 64 // listeners, logs, files read, duplicates after TLS handshakes; not admin connections
)
