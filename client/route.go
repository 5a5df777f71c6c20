package client

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"ticketing.example/codec"
)

// route decides which server is connected to next, and when. It is under the
// client's lock.
type route struct {
	addrs           []string // as configured
	target          string   // where sessions are opened; not of addrs when an M or L named it
	index           int      // of addrs: the last one tried
	epoch           int      // counts misses and changes of target: what began in an earlier turn teaches nothing new
	reinstatedEpoch int      // the turn in which a silent session was last used again: older connections are not needed
	failures        int      // connections in a row that came to nothing
	full            int      // connections that the target has refused while it served another
	mismatches      int      // of those, the last ones in a row that only other settings cure
	redirects       int      // M and L in a row
	electionRound   int      // the round, from 1, in which it showed that the leader is missing; 0: it has not, since there was service
	sawBalancer     bool     // a server has redirected to its own address, since there was service
	confirmed       bool     // a redirect has named the target, or it has answered, since the last miss
	reason          error    // why the last connection came to nothing; what is under way when none has yet
	failed          bool     // reason is a failure
	lastMismatch    error    // the last one since there was service; a server that is down must not hide it

	cancelDial func() // ends the connector's pause or dial; nil before the first

	onFailure func(addr string, err error) error // may be nil; it returns the failure that counts
}

func (r *route) init(addrs []string) { r.addrs, r.target = addrs, addrs[0] }

// delay is how long the next connection waits: nothing until every address had
// its try, then doubling by the round, with the upper half random.
func (r *route) delay() time.Duration {
	round := r.round()
	if round == 0 {
		return 0
	}
	d := backoffMax
	if r.electionRound != 0 && round < r.electionRound+electionRounds {
		d = backoffElection
	}
	if round <= 6 {
		d = min(d, backoffMin<<(round-1))
	}
	return d/2 + rand.N(d/2)
}

// round counts the rounds without service.
func (r *route) round() int {
	return (r.failures+r.full)/len(r.addrs) + max(0, r.redirects-freeRedirects)
}

// dialFailed notes that a connection begun in that turn came to nothing and moves on
// to the next address, unless another one of the same turn did so already.
func (r *route) dialFailed(epoch int, err error) {
	if epoch != r.epoch {
		return
	}
	r.epoch++
	r.failures, r.full, r.confirmed = r.failures+1, 0, false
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

// redirect follows an M or L and reports whether that leads anywhere.
func (r *route) redirect(from, to string) bool {
	if from != r.target {
		return true // another session's word came first
	}
	if to == from || checkAddr(to) != nil {
		return false
	}
	r.redirects, r.confirmed = r.redirects+1, true
	if i := slices.Index(r.addrs, to); i >= 0 {
		r.index = i
	}
	r.setTarget(to)
	return true
}

// handleBalancer follows a redirect to the same address. A load balancer is up, and the next connections
// may reach the leader, so the first such redirect starts the quick rounds of an election anew.
func (r *route) handleBalancer() {
	if !r.sawBalancer {
		r.sawBalancer, r.electionRound = true, 1+r.round()
	}
}

func (r *route) setTarget(addr string) {
	if addr != r.target {
		r.target, r.full = addr, 0
		r.epoch++
		if r.cancelDial != nil {
			r.cancelDial()
		}
	}
}

// returnTo notes that a server answers again.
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

// markResponsive notes that the target answers requests.
func (r *route) markResponsive() {
	r.resetBackoff()
	r.mismatches, r.reason, r.failed, r.lastMismatch = 0, nil, false, nil
	r.confirmed = true
}

func (r *route) resetBackoff() {
	r.failures, r.full, r.redirects, r.electionRound, r.sawBalancer = 0, 0, 0, 0, false
}

// isNoLeader reports whether a server said that no leader is known.
func isNoLeader(err error) bool {
	server, ok := errors.AsType[*ServerError](err)
	return ok && server.Reason == codec.ReasonNoLeader.String()
}

// isMismatched reports whether every server has refused this client for good.
func (r *route) isMismatched() bool { return r.mismatches >= mismatchRounds*len(r.addrs) }
