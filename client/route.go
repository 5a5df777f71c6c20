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
	addrs    []string // as configured
	target   string   // where sessions are opened; not of addrs when an M or L named it
	place    int      // of addrs: the last one tried
	turn     int      // counts misses and changes of target: what began in an earlier turn teaches nothing new
	returned int      // the turn in which a silent session was last used again: older connections are not needed
	misses   int      // connections in a row that came to nothing
	full     int      // connections that the target has refused while it served another
	refusals int      // of those, the last ones in a row that only other settings cure
	steers   int      // M and L in a row
	election int      // the round, from 1, in which it showed that the leader is missing; 0: it has not, since there was service
	balanced bool     // a server has redirected to its own address, since there was service
	vouched  bool     // a redirect has named the target, or it has answered, since the last miss
	reason   error    // why the last connection came to nothing; what is under way when none has yet
	failed   bool     // reason is a failure
	refusal  error    // the last one since there was service; a server that is down must not hide it

	abandon func() // ends the connector's pause or dial; nil before the first

	onMiss func(addr string, err error) error // may be nil; it returns the failure that counts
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
	if r.election != 0 && round < r.election+electionRounds {
		d = backoffElection
	}
	if round <= 6 {
		d = min(d, backoffMin<<(round-1))
	}
	return d/2 + rand.N(d/2)
}

// round counts the rounds without service.
func (r *route) round() int { return (r.misses+r.full)/len(r.addrs) + max(0, r.steers-freeSteers) }

// miss notes that a connection begun in that turn came to nothing and moves on
// to the next address, unless another one of the same turn did so already.
func (r *route) miss(turn int, err error) {
	if turn != r.turn {
		return
	}
	r.turn++
	r.misses, r.full, r.vouched = r.misses+1, 0, false
	if r.election == 0 && (r.steers > 0 || isNoLeader(err)) {
		r.election = 1 + r.round()
	}
	if r.onMiss != nil {
		err = r.onMiss(r.target, err)
	}
	if n := refusalsOf(err); n > 0 {
		r.refusals += n
		r.refusal = err
	} else {
		r.refusals = 0
		if r.refusal != nil {
			err = fmt.Errorf("%w; before that: %v", err, r.refusal)
		}
	}
	r.fail(err)
	r.place = (r.place + 1) % len(r.addrs)
	r.point(r.addrs[r.place])
}

// steer follows an M or L and reports whether that leads anywhere.
func (r *route) steer(from, to string) bool {
	if from != r.target {
		return true // another session's word came first
	}
	if to == from || checkAddr(to) != nil {
		return false
	}
	r.steers, r.vouched = r.steers+1, true
	if i := slices.Index(r.addrs, to); i >= 0 {
		r.place = i
	}
	r.point(to)
	return true
}

// handleBalancer follows a redirect to the same address. A load balancer is up, and the next connections
// may reach the leader, so the first such redirect starts the quick rounds of an election anew.
func (r *route) handleBalancer() {
	if !r.balanced {
		r.balanced, r.election = true, 1+r.round()
	}
}

func (r *route) point(addr string) {
	if addr != r.target {
		r.target, r.full = addr, 0
		r.turn++
		if r.abandon != nil {
			r.abandon()
		}
	}
}

// returnTo notes that a server answers again.
func (r *route) returnTo(addr string) {
	if i := slices.Index(r.addrs, addr); i >= 0 {
		r.place = i
	}
	r.point(addr)
	r.turn++
	r.returned = r.turn
	r.proved()
}

func (r *route) fail(err error) { r.reason, r.failed = err, true }

// proved notes that the target answers requests.
func (r *route) proved() {
	r.resetBackoff()
	r.refusals, r.reason, r.failed, r.refusal = 0, nil, false, nil
	r.vouched = true
}

func (r *route) resetBackoff() {
	r.misses, r.full, r.steers, r.election, r.balanced = 0, 0, 0, 0, false
}

// isNoLeader reports whether a server said that no leader is known.
func isNoLeader(err error) bool {
	server, ok := errors.AsType[*ServerError](err)
	return ok && server.Reason == codec.ReasonNoLeader.String()
}

// refused reports whether every server has refused this client for good.
func (r *route) refused() bool { return r.refusals >= refusalRounds*len(r.addrs) }
