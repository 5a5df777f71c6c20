package bench

import (
	"fmt"
	"strconv"
	"sync"

	"ticketing.example/codec"
)

// Kind classifies a protocol violation by the server.
type Kind string

const (
	// TwoHolders: a key was granted while an earlier grant was not released and could not have expired (§3).
	TwoHolders Kind = "two holders"
	// TokenRepeated: two grants have the same token (§5).
	TokenRepeated Kind = "token repeated"
	// TokenNotRising: a grant's token is smaller than one issued before (§5).
	TokenNotRising Kind = "token not rising"
	// OutOfTurn: two attempts of one connection on one key were granted out of FIFO order (§3.3, §4.4).
	OutOfTurn Kind = "out of turn"
	// Unmatched: a reply matches no request in flight (§1.3).
	Unmatched Kind = "unmatched reply"
	// Malformed: the input cannot be parsed as a reply (§1).
	Malformed Kind = "malformed reply"
	// Lost: a reply is long overdue on an open connection.
	Lost Kind = "lost reply"
	// EarlyTimeout: an acquire timed out before its wait had elapsed (§3.6).
	EarlyTimeout Kind = "early timeout"
	// WrongNotHeld: a release was answered "not held" although the lease had not expired (§4.1, §3.6).
	WrongNotHeld Kind = "wrong not-held"
	// WrongReleased: a release succeeded although the lease must have expired (§4.2).
	WrongReleased Kind = "wrong released"
)

// Kinds returns every Kind.
func Kinds() []Kind {
	return []Kind{TwoHolders, TokenRepeated, TokenNotRising, OutOfTurn, Unmatched, Malformed, Lost, EarlyTimeout, WrongNotHeld, WrongReleased}
}

// Violation is one protocol violation by the server. Text describes it, and the other fields repeat the values
// in Text in machine-readable form.
type Violation struct {
	Kind        Kind      `json:"kind"`
	Text        string    `json:"text"`
	Key         string    `json:"key,omitempty"`
	Tokens      []uint64  `json:"tokens,omitempty"`      // the offending token comes first
	Owners      []string  `json:"owners,omitempty"`      // hexadecimal, as in Text
	Connections []int     `json:"connections,omitempty"` // connection IDs, counted from 0
	Times       []float64 `json:"times,omitempty"`       // seconds since the run began
}

func (v Violation) String() string { return string(v.Kind) + ": " + v.Text }

// keptViolations is the number of violations of each kind that are stored. All are counted.
const keptViolations = 20

// violations collects the violations that the workers detect. It is safe for concurrent use.
type violations struct {
	mu    sync.Mutex
	kept  []Violation
	count map[Kind]int64
}

func (v *violations) add(found Violation) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.count == nil {
		v.count = make(map[Kind]int64)
	}
	v.count[found.Kind]++
	if v.count[found.Kind] <= keptViolations {
		v.kept = append(v.kept, found)
	}
}

// all returns the stored violations and the counts. It makes no copy, so the workers must have finished.
func (v *violations) all() (kept []Violation, count map[Kind]int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.kept, v.count
}

func (v *violations) total() (n int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, count := range v.count {
		n += count
	}
	return n
}

// seconds converts a timestamp in ns since the run began.
func seconds(at int64) float64 { return float64(at) / 1e9 }

func instant(at int64) string { return fmt.Sprintf("%.6f s", seconds(at)) }

func ownerText(owner uint64) string { return fmt.Sprintf("%#x", owner) }

func quoted(text []byte) string { return strconv.Quote(string(text)) }

// unmatched records a violation for a reply that matches no request in flight.
func (c *conn) unmatched(r *reply, now int64) {
	v := Violation{Kind: Unmatched, Key: string(r.Text), Connections: []int{int(c.id)}, Times: []float64{seconds(now)}}
	what := fmt.Sprintf("%c for key %s", r.Op, quoted(r.Text))
	switch r.Op {
	case codec.OpGranted:
		v.Tokens, v.Owners = []uint64{r.Token}, []string{ownerText(r.Owner)}
		what += fmt.Sprintf(", token %d, owner %#x", r.Token, r.Owner)
	case codec.OpTimeout, codec.OpBusy:
		v.Owners = []string{ownerText(r.Owner)}
		what += fmt.Sprintf(", owner %#x", r.Owner)
	default:
		v.Tokens = []uint64{r.Token}
		what += fmt.Sprintf(", token %d", r.Token)
	}
	v.Text = fmt.Sprintf("connection %d got %s at %s: %s", c.id, what, instant(now), c.diagnose(r))
	c.w.verify.violations.add(v)
}

// diagnose explains why an unmatched reply does not fit the closest request.
func (c *conn) diagnose(r *reply) string {
	if r.answersRelease() {
		for i := range c.slots {
			if s := &c.slots[i]; s.state == releasing && s.token == r.Token {
				return fmt.Sprintf("the release of this token is for key %q", c.w.names.name(s.key))
			}
		}
		return "no release of this token is in flight on this connection"
	}
	i := r.Owner & (1<<slotBits - 1)
	home := connOf(r.Owner)
	switch number := r.Owner >> slotBits & (1<<seqBits - 1); {
	case home != int(c.id) && home < c.w.cfg.Connections && int(i) < len(c.slots):
		return fmt.Sprintf("the owner is one of connection %d", home)
	case home != int(c.id) || int(i) >= len(c.slots) || number >= c.nextSeq:
		return "unknown owner"
	case c.slots[i].owner != r.Owner || c.slots[i].state != acquiring:
		return "this attempt was answered before"
	case c.slots[i].sentAt == 0:
		return "this attempt is not sent yet"
	}
	return fmt.Sprintf("this owner asks for key %q", c.w.names.name(c.slots[i].key))
}
