package api

// Health is the verdict of package health on a single node or a whole cluster.
type Health struct {
	Verdict Level  `json:"verdict"`
	Summary string `json:"summary"`
	Node    string `json:"node,omitempty"`   // the member that was asked; empty for a single node
	Leader  string `json:"leader,omitempty"` // empty if there is none
	Voters  int    `json:"voters"`           // 0 for a single node
	// MayStop is how many voters, whichever they are, may stop while the rest can still elect a leader that serves.
	MayStop  int            `json:"may_stop"`
	Findings []Finding      `json:"findings"` // causes first
	Members  []MemberHealth `json:"members"`  // a single node is one member without a name
}

// Level is a verdict, or the severity of a finding.
type Level string

// The values of a Level.
const (
	OK       Level = "ok"
	Notice   Level = "notice"   // only a severity; it leaves the verdict OK
	Warning  Level = "warning"  // locks are served, but something needs attention
	Critical Level = "critical" // locks are not served
	Unknown  Level = "unknown"  // only a verdict
)

// Finding is one thing that is wrong.
type Finding struct {
	Code     string `json:"code"` // stable between releases
	Severity Level  `json:"severity"`
	Member   string `json:"member,omitempty"` // empty for a single node, and if it concerns several members
	Peer     string `json:"peer,omitempty"`   // the other end, if it concerns a link
	Text     string `json:"text"`             // the cause, and what to do
}

// MemberHealth sums up one member.
type MemberHealth struct {
	Name     string `json:"name"`
	Role     string `json:"role"`     // leader, follower, learner, awaited, single or unknown
	Version  string `json:"version"`  // empty if unknown
	State    string `json:"state"`    // a few words, such as the subject of its first finding
	Severity Level  `json:"severity"` // the worst of its findings, or OK
	Answers  bool   `json:"answers"`  // its present state is known
}
