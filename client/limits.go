package client

import (
	"time"

	"ticketing.example/codec"
)

// Ranges of §1 and their defaults. Durations are rounded up to whole seconds
// before they are compared, and never clamped.
const (
	maxWait  = codec.MaxWait * time.Second
	minLease = codec.MinLease * time.Second
	maxLease = codec.MaxLease * time.Second

	maxLongWait = codec.MaxLongWait * time.Second

	maxKeep = 10 * 365 * 24 * time.Hour // the longest MAX_HOLD

	noMaxHold time.Duration = -1 // MAX_HOLD is 0, and that is known

	defaultWait  = 30 * time.Second
	defaultLease = 30 * time.Second
	shortLease   = 30 * time.Second // see ShortFirstLease
)

// Instants that client-rules.md fixes.
const (
	// immediateTimeout is the transport deadline of an attempt with wait 0 (§2.4).
	immediateTimeout = 5 * time.Second
	// replyGrace is how long after a healthy server's verdict is due an
	// acquire still waits for it (§2.7).
	replyGrace = 250 * time.Millisecond
	// stallThreshold is how late the keeper must be to conclude that the whole
	// process stood still: a suspended machine, no processor to be had. Verdicts
	// that came in time may lie unread in the socket then, and the reader gets
	// replyGrace once more to find them.
	stallThreshold = 50 * time.Millisecond
	// releaseTimeout is what a release has, reconnects and retries included (§3.1).
	releaseTimeout = 5 * time.Second
	// drainTimeout is how long a session whose Write failed is still read: what
	// the server said before may be in the socket, and may say that nothing was
	// executed. A connection that is really broken ends at once.
	drainTimeout = 20 * time.Millisecond
	// minLinger is how long a session that was left is still read at least (§2.7). A server
	// closes it within a round trip. After a loss of packets, TCP may need as long
	// again as the loss has lasted.
	minLinger = 30 * time.Second
	// resendAfter is how long a release waits for its answer before it is sent
	// again over another connection (§3.4); then twice that.
	resendAfter = time.Second
	// pingAfter is how long a request waits before the server is asked for a sign of life. While it
	// gives one, the request is slow and not lost, and is not sent again.
	pingAfter = resendAfter / 2
	// diagnosisTimeout is how long a wait that has failed goes on, to learn whether its cancels were
	// executed or who holds the key.
	diagnosisTimeout = time.Second
	// storeTimeout replaces resendAfter for a lease above maxLease, which the server writes to disk first.
	storeTimeout = 5 * time.Second
	// closeGrace is how long Close waits for grants that are on their way and for
	// the answers to releases: some round trips, also over a slow line.
	closeGrace = time.Second
	// maxExpiryMargin is the most by which a lead ends before another one can begin.
	maxExpiryMargin = 500 * time.Millisecond
	// contextPollInterval is how often the context of a ticket is compared with the clock
	// that goes on while the machine is suspended.
	contextPollInterval = time.Second
	// suspensionMin is the shortest suspension that counts. Machines take longer
	// to suspend and resume.
	suspensionMin = 10 * time.Millisecond
	// silenceCheckInterval is how often a session on which calls wait is looked at, and
	// maxSilentChecks after how many looks without a byte a probe is sent, and after how
	// many more the server hangs (§2.12).
	silenceCheckInterval = time.Second
	maxSilentChecks      = 5
	// outlastsHang is the shortest wait that has time for another attempt after that.
	outlastsHang = 2*maxSilentChecks*silenceCheckInterval + immediateTimeout
	// probeSpacing is the time between two probes of one connection when many calls
	// wait, so far as their leases allow it (§2.11).
	probeSpacing = time.Millisecond
)

// Bounds on what a client keeps.
const (
	// maxSlots bounds the option Slots: an attempt that waits is as many waiters.
	maxSlots = 64
	// maxCompensations bounds the compensating releases that are queued or
	// unanswered (§3.3). Beyond it the lease returns the key.
	maxCompensations = 1024
	// maxCancels bounds the cancellations that are queued or unanswered (§7.3).
	maxCancels = 1 << 16
	// maxAbandoned is how many abandoned attempts a session has when it gets no
	// more calls: each may still be granted, and is in the way of others then. They
	// go when the session ends.
	maxAbandoned = 1024
	// defaultSessions and maxSessions bound Config.Sessions.
	defaultSessions = 2
	maxSessions     = 1024
	// defaultSessionCalls is how many calls one session has, by default, before a second is opened.
	// Calls that two sessions share reach a cluster apart, and wait for two commits instead of one.
	defaultSessionCalls = batchFrames
)

// Sizes of the session's buffers.
const (
	// batchFrames is how many frames one Write carries at most: enough that
	// the system call is a small part of their cost, and few enough that the
	// buffer (at most 36 KiB) stays in the cache.
	batchFrames = 256
	// wakeFrames is the backlog per woken writer beyond which another writer
	// is woken too: below it one Write for all is cheaper than two.
	wakeFrames = 64
	// directBytes may be unanswered if a caller is to write itself. With the largest frames on top, they
	// fit the smallest send buffer.
	directBytes = 1024
	// lendInterval is how long a caller reads for itself, and how long nobody reads between two such
	// calls, at least; and half of the most. So late, a cancellation or a closed connection is noticed.
	lendInterval = 2 * time.Millisecond
	// readBuffer holds some 300 replies of usual size in one Read.
	readBuffer = 16 << 10
)

// Connecting.
const (
	// connectTimeout bounds the dial and the TLS handshake. With several
	// addresses it is shorter, so that a host that is gone does not use up the
	// 5 s of an immediate attempt.
	connectTimeout        = 5 * time.Second
	clusterConnectTimeout = 2 * time.Second
	// greetingTimeout bounds the wait for the server's greeting. A server sends it
	// as soon as it has accepted.
	greetingTimeout = 3 * time.Second
	// helloTimeout bounds the wait for the answer to a hello, if a call depends on it.
	helloTimeout = 3 * time.Second
	// tlsNudgeDelay is how long a client without TLS waits for the greeting before
	// it finds out whether the server speaks TLS.
	tlsNudgeDelay = 250 * time.Millisecond

	// pollInterval is the pause between two rounds of polls, and how long one is awaited before the next
	// address is asked (§2.13).
	pollInterval = 250 * time.Millisecond
	// maxPolls is how many polls leave no room for another. With two, one frozen address delays no search.
	maxPolls = 2

	// backoffMin and backoffMax bound the delay between rounds of failed
	// connections; it doubles in between, and the upper half is random.
	backoffMin = 25 * time.Millisecond
	backoffMax = time.Second
	// backoffMemory is after how long without a need to connect the backoff starts anew.
	backoffMemory = 2 * time.Second
	// backoffElection bounds that delay for electionRounds rounds, some 3 s, when
	// a server said that no leader is known, or named one that is gone: another
	// is being elected, and a long pause would be time lost.
	backoffElection = 100 * time.Millisecond
	electionRounds  = 30
	// freeRedirects is how many M or L in a row are followed at once: a cluster
	// that has just elected may need two. More are a ping-pong and back off.
	freeRedirects = 3
	// mismatchRounds is how often in a row every address must refuse what no
	// waiting changes (secret, certificate, plaintext against TLS) before the
	// waiting calls fail. A secret being rotated passes within it.
	mismatchRounds = 6
)
