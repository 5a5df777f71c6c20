package health

// These are all thresholds of the verdict. A test holds deploy/prometheus/alerts.yml to those that it shares.
//
// A node classifies some states itself, because it also acts on them or logs them: a disk, file or event loop that
// hangs, a certificate that is due, and readiness. The judge takes those as reported.
const (
	// silentSeconds is how long a member may leave hellos unanswered, which come twice a second.
	silentSeconds = 2
	// settledSeconds is the silence after which all members have noticed it, so that their reports show the cause.
	settledSeconds = 4
	// lossySilentSeconds is the longest silence that packet loss explains.
	lossySilentSeconds = 15

	// A link is lossy if it loses maxLoss of its packets, in at least lossySeconds different seconds. The second
	// condition ignores one burst, as of a snapshot, and the 3 s in which a cut connection retransmits.
	maxLoss      = 0.02
	lossySeconds = 6
	// heavyLoss is the loss from which connections keep breaking, so that no quorum can rely on the link.
	heavyLoss = 0.1
	// someLossSeconds is enough to tell which end of a lossy link loses packets on its other links too.
	someLossSeconds = 2

	slowRoundTripSeconds = 0.1
	maxRoundTripSeconds  = 0.45 // beyond it, a leader cannot prove its leadership

	// A commit is slow if it takes slowCommitSeconds longer than the round trip to a quorum. Members may be far apart
	// on purpose, but no further than plannedRoundTripSeconds.
	slowCommitSeconds       = 0.1
	plannedRoundTripSeconds = 0.3

	slowWriteSeconds   = 0.1
	longCPUWaitSeconds = 0.02

	// stalledSeconds is how long a leader may confirm nothing. By then it has given up, if that could help.
	stalledSeconds = 3

	lowDiskBytes    = 1e9
	lowDiskFraction = 0.05
	fullDiskBytes   = 32 << 20 // the next log file does not fit
)
