package client

import (
	"errors"
	"testing"
	"time"
)

// Failures of one epoch count once: two sessions that get the same error must not double the delay or skip an
// address.
func TestRouteCountsAnEpochOnce(t *testing.T) {
	var r route
	r.init([]string{"a:1", "b:1", "c:1"})
	err := errors.New("x")
	epoch := r.epoch
	r.advance(epoch, err)
	r.advance(epoch, err)
	if r.failures != 1 || r.target != "b:1" {
		t.Fatalf("%d misses, target %s", r.failures, r.target)
	}
	refusal := &ServerError{Reason: "auth_failed"}
	r.advance(r.epoch, refusal)
	r.advance(r.epoch, err) // refusals count when they come in a row
	for range mismatchRounds * len(r.addrs) {
		if r.isMismatched() {
			t.Fatal("refused too early")
		}
		r.advance(r.epoch, refusal)
		r.advance(r.epoch-1, refusal)
	}
	if !r.isMismatched() || r.electionRound != 0 {
		t.Fatalf("after every round: refused %v, an election since round %d", r.isMismatched(), r.electionRound)
	}
	r.markResponsive()
	if r.isMismatched() || r.delay() != 0 || r.reason != nil {
		t.Fatal("a reply does not clear the past")
	}
}

// The dial delay doubles with each round over all addresses, up to 1 s. The first few redirects have no delay.
func TestRouteDelaysByRound(t *testing.T) {
	var r route
	r.init([]string{"a:1", "b:1"})
	for _, want := range []time.Duration{0, 0, 25, 25, 50, 50, 100, 100, 200, 200, 400, 400, 800, 800, 1000, 1000, 1000} {
		want *= time.Millisecond
		if got := r.delay(); got > want || got < want/2 {
			t.Fatalf("after %d misses the delay is %v, want %v to %v", r.failures, got, want/2, want)
		}
		r.advance(r.epoch, errNoAnswer)
	}
	r.markResponsive()
	for n := range 10 {
		if got := r.delay(); (got > 0) != (n > freeRedirects) {
			t.Fatalf("after %d steers the delay is %v", n, got)
		}
		to := "c:1"
		if r.target == to {
			to = "a:1"
		}
		if !r.redirect(r.target, to) || r.target != to {
			t.Fatal("not steered")
		}
	}
	if !r.redirect("elsewhere:1", "b:1") || r.target == "b:1" {
		t.Fatal("steered by a session that is not on the target")
	}
}

// After a leader that cannot be reached, the next address is another one.
func TestRouteLeavesALeaderThatIsGone(t *testing.T) {
	var r route
	r.init([]string{"a:1", "b:1", "c:1"})
	r.redirect("a:1", "b:1")
	r.advance(r.epoch, errNoAnswer)
	if r.target != "c:1" {
		t.Fatalf("after b:1 the target is %s", r.target)
	}
}

// While a leader is elected the delay stays short, and not for ever.
func TestRouteDelaysInAnElection(t *testing.T) {
	for name, lose := range map[string]func(r *route){
		"no leader is known": func(r *route) { r.advance(r.epoch, &ServerError{Reason: "no_leader"}) },
		"a balancer finds no leader after a long outage": func(r *route) {
			for r.round() < 2*electionRounds {
				r.advance(r.epoch, &ServerError{Reason: "no_leader"})
			}
			r.handleBalancer()
			r.advance(r.epoch, errNoAnswer)
		},
		"the leader is gone": func(r *route) {
			r.redirect(r.target, "gone:1")
			r.advance(r.epoch, errNoAnswer)
		},
	} {
		var r route
		r.init([]string{"a:1", "b:1"})
		lose(&r)
		if r.electionRound == 0 {
			t.Fatalf("%s: that is no sign of an election", name)
		}
		for last := r.electionRound + electionRounds; r.round() < last; lose(&r) {
			if r.delay() > backoffElection {
				t.Fatalf("%s: in round %d the delay is %v", name, r.round(), r.delay())
			}
		}
		if got := r.delay(); got < backoffMax/2 {
			t.Fatalf("%s, for long: the delay is %v", name, got)
		}
		r.markResponsive()
		for range 20 {
			r.advance(r.epoch, errNoAnswer)
		}
		if got := r.delay(); got < backoffMax/2 {
			t.Fatalf("%s, formerly: the delay is %v", name, got)
		}
		lose(&r)
		if got := r.delay(); got > backoffElection {
			t.Fatalf("%s, a second time: the delay is %v", name, got)
		}
	}
}
