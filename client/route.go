package client

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"ticketing.example/codec"
)

// route decides which server the client dials next, and after what backoff. It goes round the configured
// addresses until one answers, and follows redirects to the leader. It is guarded by Client.mu.
//
// Several connections can fail for one cause. So each remembers the epoch in which it was opened, and only the
// first failure of an epoch advances to the next address. A dial that succeeds after its epoch is still used if its
// address is the target. The exception is a dial from before returnTo, which has put an old connection back into use.
//
// A server that closes a new connection while it serves another connection of this client is full. Such a refusal
// lengthens the backoff as a failure does, but the target stays, because that server works.
type route struct {
	addrs                  []string // the configured addresses
	target                 string   // the address to dial; a redirect may name one outside addrs
	index                  int      // position in addrs of the last address tried
	epoch                  int      // grows with each failure and each change of target
	reinstatedEpoch        int      // the epoch that the last returnTo began
	failures               int      // consecutive failed connections
	fullRefusals           int      // refusals by the target because it is full
	mismatches             int      // consecutive rejections of the secret or TLS settings; see isMismatched
	redirects              int      // consecutive redirects
	electionRound          int      // round, from 1, in which the cluster was found to have no leader; 0 if it was not
	sawBalancer            bool     // a server has redirected to its own address since the backoff was reset
	targetIsPresumedLeader bool     // since the last failure, a redirect has named the target or it has answered
	reason                 error    // explains a call's timeout: the last failure, or else the current step of connecting
	failed                 bool     // reason is a failure, not a step
	lastMismatch           error    // kept until a server answers, so that a server that is down does not hide it

	cancelDial func() // interrupts the current backoff or dial; nil before the first

	onFailure func(addr string, err error) error // optional; returns the error to record
}

func (r *route) init(addrs []string) { r.addrs, r.target = addrs, addrs[0] }

// delay returns the backoff before the next dial. It is 0 until every address was tried, and then doubles with each
// round up to backoffMax. For the first electionRounds rounds of an election, the cap is the shorter backoffElection.
// The upper half of the delay is random.
func (r *route) delay() time.Duration {
	round := r.round()
	if round == 0 {
		return 0
	}
	d := backoffMax
	if r.electionRound != 0 && round < r.electionRound+electionRounds {
		d = backoffElection
	}
	const maxDoublings = 6 // enough to pass backoffMax; without a cap, the shift would overflow
	d = min(d, backoffMin<<min(round-1, maxDoublings))
	return d/2 + rand.N(d/2)
}

// round returns how many rounds of the addresses have failed. Each redirect beyond freeRedirects counts as a round.
func (r *route) round() int {
	return (r.failures+r.fullRefusals)/len(r.addrs) + max(0, r.redirects-freeRedirects)
}

// advance records a failure of the target, and moves on to the next address, unless a newer epoch has begun. The
// failure may be that of a dial, or of an open session.
func (r *route) advance(epoch int, err error) {
	if epoch != r.epoch {
		return
	}
	r.epoch++
	r.failures++
	r.fullRefusals = 0
	r.targetIsPresumedLeader = false
	// A failure after a redirect suggests that the named leader is dead, so an election is due.
	if r.electionRound == 0 && (r.redirects > 0 || isNoLeader(err)) {
		r.electionRound = 1 + r.round()
	}
	if r.onFailure != nil {
		err = r.onFailure(r.target, err)
	}
	if n := mismatchWeight(err); n > 0 {
		r.mismatches += n
		r.lastMismatch = err
	} else {
		r.mismatches = 0
		if r.lastMismatch != nil {
			err = fmt.Errorf("%w; before that: %v", err, r.lastMismatch)
		}
	}
	r.setFailure(err)
	r.index = (r.index + 1) % len(r.addrs)
	r.setTarget(r.addrs[r.index])
}

// redirect changes the target to the address to, which the server at from has named as the leader. It returns
// false if that address is invalid or the server's own.
func (r *route) redirect(from, to string) bool {
	if from != r.target {
		return true // the target has changed already
	}
	if to == from || checkAddr(to) != nil {
		return false
	}
	r.redirects++
	r.targetIsPresumedLeader = true
	if i := slices.Index(r.addrs, to); i >= 0 {
		r.index = i
	}
	r.setTarget(to)
	return true
}

// handleBalancer handles a redirect to the same address. That address is a load balancer, whose next connection
// may reach the leader, so the first such redirect restarts the short backoff of an election.
func (r *route) handleBalancer() {
	if !r.sawBalancer {
		r.sawBalancer = true
		r.electionRound = 1 + r.round()
	}
}

func (r *route) setTarget(addr string) {
	if addr != r.target {
		r.target, r.fullRefusals = addr, 0
		r.epoch++
		if r.cancelDial != nil {
			r.cancelDial()
		}
	}
}

// returnTo makes addr the target, because its server answers again on a connection that had been silent.
func (r *route) returnTo(addr string) {
	if i := slices.Index(r.addrs, addr); i >= 0 {
		r.index = i
	}
	r.setTarget(addr)
	r.epoch++
	r.reinstatedEpoch = r.epoch
	r.markResponsive()
}

func (r *route) setFailure(err error) { r.reason, r.failed = err, true }

// markResponsive clears all failures, because the target has answered a request.
func (r *route) markResponsive() {
	r.resetBackoff()
	r.mismatches, r.lastMismatch = 0, nil
	r.reason, r.failed = nil, false
	r.targetIsPresumedLeader = true
}

func (r *route) resetBackoff() {
	r.failures = 0
	r.fullRefusals = 0
	r.redirects = 0
	r.electionRound = 0
	r.sawBalancer = false
}

// isNoLeader reports whether a server said that no leader is known.
func isNoLeader(err error) bool {
	server, ok := errors.AsType[*ServerError](err)
	return ok && server.Reason == codec.ReasonNoLeader.String()
}

// isMismatched reports whether every server keeps rejecting the client's secret or TLS settings. A rejection that
// a credential rotation could explain counts 1. Any other counts mismatchRounds, so one round of those is enough.
func (r *route) isMismatched() bool { return r.mismatches >= mismatchRounds*len(r.addrs) }
