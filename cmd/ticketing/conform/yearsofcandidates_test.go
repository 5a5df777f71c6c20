package conform

import (
	"strconv"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// With these, a term lasts about 10 s, and a leader's notice is 1.2 s.
const (
	rivalsMaxHold          = 12 * time.Second
	rivalsLease    seconds = 6
	rivalsStopTime         = 600 * time.Millisecond // the usual notice would be too short
)

// TestYearsOfCandidates has two processes with a candidate each live through short terms, failing work, a killed
// leader of the cluster and SIGTERM. Their work never overlaps, and one always leads again. Work that is told to stop
// swallows that, goes on for a while, and then returns as if nothing had happened.
func TestYearsOfCandidates(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	liveConclusively(t, func(t *testing.T, runs ...*run) error {
		c := servertest.NewCluster(t, 3, "LOOPS=1", "MAX_HOLD="+rivalsMaxHold.String())
		c.StartAll()
		for _, n := range c.Nodes {
			defer n.Kill()
		}
		return runs[0].catch(func(*run) {
			e := &rivalry{a: newRival(runs[0], c), b: newRival(runs[1], c)}
			e.awaitStep()
			for range 2 {
				e.outlastTerm()
			}
			for range 2 {
				e.handOver(stepFail)
			}
			e.takeSteps(10)
			leader := c.AwaitLeader()
			leader.Kill()
			e.takeSteps(10)
			e.outlastTerm()
			leader.Start()
			e.terminateLeader()
			e.takeSteps(3)
			e.outlastTerm() // alone, it succeeds itself
			c.AwaitLeader().AwaitMetric("ticketing_cluster_keys", 1)
			e.terminateLeader()
			c.AwaitLeader().AwaitMetric("ticketing_cluster_keys", 0)
			if held := time.Since(e.stoppedAt); held > rivalsLease.duration()/2 {
				e.leader.r.failSlow("the key was free only %v after the work", held)
			}
		})
	})
}

// rival is a candidate in a process of its own.
type rival struct {
	*candidate
	nextStep   *call // reports when the work is called
	terminated bool
}

func newRival(r *run, c *servertest.Cluster) *rival {
	r.openFor(formCandidate, request{Addresses: c.ClientAddrs()})
	j := &job{call: &call{r: r}, model: model{form: formCandidate}}
	j.begin(request{Interval: new(seconds(0.05))}, rivalsLease)
	return &rival{candidate: &candidate{j}, nextStep: j.queue(request{Step: stepLook})}
}

// rivalry directs the work of two rivals. Between its methods, one call of the leader's work is running.
type rivalry struct {
	a, b      *rival
	leader    *rival
	token     uint64    // of the latest call
	stoppedAt time.Time // when the last call has ended
}

// awaitStep waits for the next call of any work, and reports whether it begins a term.
func (e *rivalry) awaitStep() (isNewTerm bool) {
	var look report
	select {
	case look = <-e.a.nextStep.ch:
		e.leader = e.a
	case look = <-e.b.nextStep.ch:
		e.leader = e.b
	case <-time.After(3 * rivalsMaxHold):
		e.a.r.fail("no candidate leads after token %d", e.token)
	}
	token, err := strconv.ParseUint(look.Token, 10, 64)
	if err != nil || token < e.token {
		e.a.r.fail("work was called with token %q after %d", look.Token, e.token)
	}
	isNewTerm, e.token = token > e.token, token
	return isNewTerm
}

// endStep ends the running call with lastStep. No other work may have begun meanwhile.
func (e *rivalry) endStep(lastStep string) {
	if len(e.a.nextStep.ch)+len(e.b.nextStep.ch) > 0 {
		e.leader.r.failSlow("a term has begun while the work of token %d runs", e.token) // a stall can outlast a notice
	}
	e.leader.queue(request{Step: lastStep})
	e.leader.nextStep, e.stoppedAt = e.leader.queue(request{Step: stepLook}), time.Now()
}

func (e *rivalry) takeSteps(n int) {
	for range n {
		e.endStep(stepReturn)
		e.awaitStep()
	}
}

// handOver ends the running call with lastStep, which must also end the term.
func (e *rivalry) handOver(lastStep string) {
	e.endStep(lastStep)
	if !e.awaitStep() {
		e.leader.r.fail("the work was called again with token %d, whose term is over", e.token)
	}
}

// linger keeps the work running until it is told to stop, and for a while after that.
func (e *rivalry) linger() {
	e.leader.r.untilWithin(2*rivalsMaxHold, "the work is told to stop", func() bool {
		time.Sleep(50 * time.Millisecond)
		return e.leader.step(request{Step: stepLook}).Told > 0
	})
	e.leader.wantLeader(false)
	time.Sleep(rivalsStopTime)
}

func (e *rivalry) outlastTerm() {
	e.linger()
	e.handOver(stepReturn)
}

// terminateLeader sends SIGTERM to the leader, and waits for the other rival to lead, if that is left.
func (e *rivalry) terminateLeader() {
	old := e.leader
	old.r.signal(syscall.SIGTERM)
	e.linger()
	e.endStep(stepReturn)
	select {
	case <-old.ch:
	case <-old.r.exited: // the JVM halts after its shutdown hooks
	case <-time.After(defaultTimeout):
		old.r.failSlow("the candidate has not ended after SIGTERM")
	}
	if len(old.nextStep.ch) > 0 {
		old.r.fail("the work was called again after SIGTERM")
	}
	old.terminated = true
	if e.a.terminated && e.b.terminated {
		return
	}
	e.awaitStep()
	if gap := time.Since(e.stoppedAt); gap > rivalsLease.duration()/2 {
		old.r.failSlow("there was no leader for %v after SIGTERM", gap)
	}
}
