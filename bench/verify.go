package bench

import (
	"fmt"
	"sync"
	"time"
)

// verifier checks the server's replies for mutual exclusion, increasing tokens, FIFO order and timing. It is
// shared by all workers.
//
// It must never blame a correct server, and it has only this process's clock (ns since the run began). So it
// timestamps a request before writing it, and a reply after reading it. Hence:
//
//   - if a request was sent after a reply was received, the server executed it after sending that reply;
//   - a lease began after its acquire was sent, and after the previous hold of the key was released or
//     expired.
//
// If a lease may have expired by the time in question, the verifier reports nothing.
type verifier struct {
	names      *keyNames
	minLease   int64 // the lease in ns, minus the allowed clock drift
	minWait    int64 // the wait in ns, minus the allowed clock drift
	maxLease   int64 // the lease in ns, plus clock drift and expiryTolerance
	keys       []keyState
	locks      *keyLocks // nil if there is only one worker
	violations *violations
	sets       bool // the run locks sets of keys, which are FIFO only on their first key; checkOrder covers that

	recent recentTokens
}

// clockDrift bounds the difference between the server's clock rate and ours to one part in clockDrift.
const clockDrift = 1000

// expiryTolerance is how late the server may expire a lease (§3.6).
const expiryTolerance = int64(10 * time.Millisecond)

func newVerifier(cfg *Config, names *keyNames, found *violations) *verifier {
	numKeys := cfg.Keys
	if cfg.Dist == Single {
		numKeys = 1
	}
	v := &verifier{
		names:      names,
		minLease:   int64(cfg.Lease - cfg.Lease/clockDrift),
		minWait:    int64(cfg.Wait - cfg.Wait/clockDrift),
		maxLease:   int64(cfg.Lease+cfg.Lease/clockDrift) + expiryTolerance,
		keys:       make([]keyState, numKeys),
		violations: found,
		sets:       cfg.SetSize > 1,
	}
	if cfg.V3 {
		v.minWait -= int64(v3WaitMargin)
	}
	if cfg.Threads > 1 {
		v.locks = &keyLocks{}
	}
	maxInFlight := cfg.Connections * cfg.Pipeline
	v.recent.cells = make([]recentToken, powerOfTwo(max(tokensPerAttempt*maxInFlight, 1024)))
	return v
}

// keyState describes the grant of a key with the greatest token so far. Two fit in a cache line.
type keyState struct {
	token    uint64 // 0: never granted
	owner    uint64 // the acquire's ID; it grows within a connection
	received int64  // when the grant was received
	span     int64  // the state of the hold, encoded by heldSince or releasedAt
}

// heldSince and releasedAt encode keyState.span. While the key is held, span is a lower bound on the start of
// the lease. Once the release is being sent, span is negative: minus a lower bound on the end of the hold.
func heldSince(leaseStart int64) int64 { return leaseStart }
func releasedAt(at int64) int64        { return -at }

// keyLocks are striped locks for the key states, padded to one cache line each.
type keyLocks [256]struct {
	sync.Mutex
	_ [56]byte
}

func (v *verifier) lockKey(key uint32) *keyState {
	if v.locks != nil {
		v.locks[key%uint32(len(v.locks))].Lock()
	}
	return &v.keys[key]
}

func (v *verifier) unlockKey(key uint32) {
	if v.locks != nil {
		v.locks[key%uint32(len(v.locks))].Unlock()
	}
}

type grant struct {
	key          uint32
	owner, token uint64
	floor        uint64 // the greatest token that was received before the acquire was sent
	sent         int64
	received     int64
	overtaken    bool // checkGrant has reported it as out of FIFO order
}

// granted verifies a grant, and returns a lower bound on the start of its lease.
func (v *verifier) granted(g *grant) (leaseStart int64) {
	k := v.lockKey(g.key)
	leaseStart = v.checkGrant(g, k)
	v.unlockKey(g.key)
	return leaseStart
}

// checkGrant compares g with k, the key's previous grant, and updates k. The caller has locked k.
func (v *verifier) checkGrant(g *grant, k *keyState) (leaseStart int64) {
	leaseStart = g.sent
	if k.token == 0 {
		if g.token <= g.floor {
			v.reportNotAboveFloor(g)
		}
		*k = keyState{g.token, g.owner, g.received, heldSince(leaseStart)}
		return leaseStart
	}
	switch {
	case g.token < k.token && k.received >= g.sent+v.minLease:
		// g's lease may have expired before k was granted, and the replies were merely read out of order.
		return leaseStart
	case k.span < 0: // the previous hold was released
		leaseStart = max(leaseStart, -k.span)
	case g.received < k.span+v.minLease: // the previous lease cannot have expired yet
		v.reportTwoHolders(g, k)
	default:
		leaseStart = max(leaseStart, k.span+v.minLease)
	}
	switch {
	case g.token == k.token:
		v.reportRepeated(g, g.key, connOf(k.owner))
	case g.token < k.token:
		v.reportNotAboveKey(g, k)
		return leaseStart
	case g.token <= g.floor:
		v.reportNotAboveFloor(g)
	case connOf(k.owner) == connOf(g.owner) && g.owner < k.owner && !v.sets: // an acquire sent later was granted first
		g.overtaken = true
		v.reportOutOfOrder(g, k.owner, k.token)
	}
	*k = keyState{g.token, g.owner, g.received, heldSince(leaseStart)}
	return leaseStart
}

// releasing records that the release of a grant is about to be sent. The hold lasts at least until now or
// until its lease expires, whichever comes first.
func (v *verifier) releasing(key uint32, token uint64, now int64) {
	k := v.lockKey(key)
	if k.token == token && k.span >= 0 {
		k.span = releasedAt(min(now, k.span+v.minLease))
	}
	v.unlockKey(key)
}

type releaseReply struct {
	key        uint32
	conn       uint32
	token      uint64
	leaseStart int64 // lower bound on the start of the lease
	granted    int64 // when the grant was received
	sent       int64
	received   int64
}

// notHeld verifies a "not held" reply, which is correct only if the lease may have expired.
func (v *verifier) notHeld(e *releaseReply) {
	if e.received >= e.leaseStart+v.minLease {
		return
	}
	name := v.names.name(e.key)
	v.violations.add(Violation{
		Kind: WrongNotHeld, Key: name, Tokens: []uint64{e.token}, Connections: []int{int(e.conn)},
		Times: []float64{seconds(e.received), seconds(e.granted), seconds(e.sent)},
		Text: fmt.Sprintf("key %q, token %d: N at %s on connection %d for a release sent at %s; the grant was received at %s and its lease had not expired",
			name, e.token, instant(e.received), e.conn, instant(e.sent), instant(e.granted)),
	})
}

// released verifies a "released" reply, which is wrong if the lease must have expired before the release was sent.
func (v *verifier) released(e *releaseReply) {
	if e.sent <= e.granted+v.maxLease {
		return
	}
	name := v.names.name(e.key)
	v.violations.add(Violation{
		Kind: WrongReleased, Key: name, Tokens: []uint64{e.token}, Connections: []int{int(e.conn)},
		Times: []float64{seconds(e.received), seconds(e.granted), seconds(e.sent)},
		Text: fmt.Sprintf("key %q, token %d: R at %s on connection %d for a release sent at %s; the grant was received at %s and its lease had expired",
			name, e.token, instant(e.received), e.conn, instant(e.sent), instant(e.granted)),
	})
}

// timedOut verifies that a timeout did not arrive early.
func (v *verifier) timedOut(key, conn uint32, owner uint64, sent, received int64) {
	if received-sent >= v.minWait {
		return
	}
	name := v.names.name(key)
	v.violations.add(Violation{
		Kind: EarlyTimeout, Key: name, Owners: []string{ownerText(owner)}, Connections: []int{int(conn)},
		Times: []float64{seconds(received), seconds(sent)},
		Text: fmt.Sprintf("key %q, owner %#x: T at %s on connection %d, for an attempt sent at %s whose wait had not run out",
			name, owner, instant(received), conn, instant(sent)),
	})
}

func (v *verifier) reportTwoHolders(g *grant, k *keyState) {
	name := v.names.name(g.key)
	v.violations.add(Violation{
		Kind: TwoHolders, Key: name, Tokens: []uint64{g.token, k.token},
		Owners:      []string{ownerText(g.owner), ownerText(k.owner)},
		Connections: []int{connOf(g.owner), connOf(k.owner)},
		Times:       []float64{seconds(g.received), seconds(k.received)},
		Text: fmt.Sprintf("key %q: token %d was granted at %s to owner %#x on connection %d, while token %d, granted at %s to owner %#x on connection %d, was not released and its lease had not expired",
			name, g.token, instant(g.received), g.owner, connOf(g.owner), k.token, instant(k.received), k.owner, connOf(k.owner)),
	})
}

func (v *verifier) reportNotAboveKey(g *grant, k *keyState) {
	v.reportNotRising(g, fmt.Sprintf("the same key was granted at %s with token %d", instant(k.received), k.token), k.token)
}

func (v *verifier) reportNotAboveFloor(g *grant) {
	v.reportNotRising(g, fmt.Sprintf("token %d was received before the attempt was sent at %s", g.floor, instant(g.sent)), g.floor)
}

func (v *verifier) reportNotRising(g *grant, why string, than uint64) {
	name := v.names.name(g.key)
	v.violations.add(Violation{
		Kind: TokenNotRising, Key: name, Tokens: []uint64{g.token, than}, Owners: []string{ownerText(g.owner)},
		Connections: []int{connOf(g.owner)}, Times: []float64{seconds(g.received), seconds(g.sent)},
		Text: fmt.Sprintf("key %q: token %d was granted at %s to owner %#x on connection %d, but %s",
			name, g.token, instant(g.received), g.owner, connOf(g.owner), why),
	})
}

func (v *verifier) reportRepeated(g *grant, other uint32, conn int) {
	name, otherName := v.names.name(g.key), v.names.name(other)
	v.violations.add(Violation{
		Kind: TokenRepeated, Key: name, Tokens: []uint64{g.token}, Owners: []string{ownerText(g.owner)},
		Connections: []int{connOf(g.owner), conn}, Times: []float64{seconds(g.received)},
		Text: fmt.Sprintf("key %q: token %d was granted at %s to owner %#x on connection %d, and before that for key %q on connection %d",
			name, g.token, instant(g.received), g.owner, connOf(g.owner), otherName, conn),
	})
}

// reportOutOfOrder reports that g was granted after an attempt that its connection sent later.
func (v *verifier) reportOutOfOrder(g *grant, later, laterToken uint64) {
	name := v.names.name(g.key)
	v.violations.add(Violation{
		Kind: OutOfTurn, Key: name, Tokens: []uint64{g.token, laterToken},
		Owners: []string{ownerText(g.owner), ownerText(later)}, Connections: []int{connOf(g.owner)},
		Times: []float64{seconds(g.received), seconds(g.sent)},
		Text: fmt.Sprintf("key %q: owner %#x was granted token %d at %s on connection %d, after owner %#x, whose attempt the connection sent later, had got token %d",
			name, g.owner, g.token, instant(g.received), connOf(g.owner), later, laterToken),
	})
}

// tokensPerAttempt is the number of recent tokens remembered per attempt in flight. A repeat of an older token
// is caught by the comparison with grant.floor.
const tokensPerAttempt = 4

// recentTokens remembers the latest tokens of all workers, to detect one token granted for two different keys.
type recentTokens struct {
	mu    sync.Mutex
	cells []recentToken // indexed by the token's low bits; the length is a power of two
}

type recentToken struct {
	token     uint64
	key, conn uint32
}

// checkRepeats checks the grants from one pass of a worker's loop against the recent tokens.
func (v *verifier) checkRepeats(round []grant) {
	r := &v.recent
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range round {
		g := &round[i]
		cell := &r.cells[g.token&uint64(len(r.cells)-1)]
		if cell.token == g.token && cell.key != g.key { // checkGrant detects a repeat on the same key
			v.reportRepeated(g, cell.key, int(cell.conn))
		}
		*cell = recentToken{g.token, g.key, uint32(connOf(g.owner))}
	}
}
