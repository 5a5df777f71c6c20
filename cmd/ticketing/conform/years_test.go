package conform

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

const (
	certificateLife = 20 * time.Second
	takeOverTime    = 10 * time.Second // what the server may need to take a renewed certificate
	renewalLead     = takeOverTime + 2*time.Second

	// With these, a leader's notice is 3 s. The usual notice of 0.5 s would be too short for its work.
	yearsMaxHold         = 30 * time.Second
	yearsLease   seconds = 20
	stopTime             = 1500 * time.Millisecond
)

// TestYears lives through what only the calendar causes. All certificates of a cluster with mutual TLS are renewed
// on disk three times, without a signal, and the leader restarts after each expiry. Meanwhile MAX_HOLD makes two
// candidates take turns, and their work needs time to stop.
func TestYears(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	liveConclusively(t, liveThroughYears)
}

// liveConclusively runs live with two drivers, and again with new ones if a slow machine may have failed it.
func liveConclusively(t *testing.T, live func(*testing.T, ...*run) error) {
	argv := driverArgs(t)
	servertest.Conclusive(t, func() bool {
		err := live(t, startRun(t, argv), startRun(t, argv))
		if errors.Is(err, errDeadline) {
			t.Log(err)
			return false
		}
		if err != nil {
			t.Error(err)
		}
		return true
	})
}

func liveThroughYears(t *testing.T, candidates ...*run) error {
	peers, clients := servertest.NewCA(t), servertest.NewCA(t)
	c := servertest.NewCluster(t, 3, "LOOPS=1", "MAX_HOLD="+yearsMaxHold.String(), "CLUSTER_TLS_CA_FILE="+peers.File, "TLS_CLIENT_CA_FILE="+clients.File)
	settings := map[*servertest.Node][]string{}
	renew := func(until time.Time) (ofClients *servertest.Certificate) {
		from := time.Now().Add(-time.Minute)
		for _, n := range c.Nodes {
			peer, server := peers.IssueFor(n.Name, from, until, n.Host), clients.IssueFor(n.Name, from, until, n.Host)
			settings[n] = []string{
				"CLUSTER_TLS_CERT_FILE=" + peer.CertFile, "CLUSTER_TLS_KEY_FILE=" + peer.KeyFile, "TLS_CERT_FILE=" + server.CertFile, "TLS_KEY_FILE=" + server.KeyFile,
			}
		}
		return clients.IssueFor("client", from, until, servertest.Host)
	}
	expiry := time.Now().Add(certificateLife)
	own := renew(expiry)
	for _, n := range c.Nodes {
		n.Start(settings[n]...)
		defer func() { n.Kill() }()
	}

	ctx, stop := context.WithCancelCause(t.Context())
	var e election
	var campaigns sync.WaitGroup
	defer campaigns.Wait()
	defer stop(nil)
	for _, r := range candidates {
		campaigns.Go(func() {
			stop(r.catch(func(r *run) {
				r.openJobs(request{Addresses: c.ClientAddrs(), CA: clients.File, Cert: own.CertFile, CertKey: own.KeyFile})
				e.campaign(ctx, r)
			}))
		})
	}
	for _, life := range []time.Duration{certificateLife, certificateLife, time.Hour} {
		time.Sleep(time.Until(expiry.Add(-renewalLead)))
		renew(expiry.Add(life))
		if left := time.Until(expiry); left < takeOverTime {
			return fmt.Errorf("the certificates had only %v left at their renewal: %w", left, errDeadline)
		}
		time.Sleep(time.Until(expiry.Add(time.Second)))
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		leader := c.AwaitLeader()
		leader.Signal(syscall.SIGTERM)
		leader.Exits(0)
		leader.Start(settings[leader]...)
		expiry = expiry.Add(life)
	}
	terms, deadline := e.terms.Load(), time.Now().Add(3*yearsMaxHold)
	for e.terms.Load() <= max(terms, 2) && ctx.Err() == nil {
		if time.Now().After(deadline) {
			return fmt.Errorf("no candidate leads after term %d", e.terms.Load())
		}
		time.Sleep(100 * time.Millisecond)
	}
	return context.Cause(ctx)
}

// election watches the work of all candidates.
type election struct {
	working, terms atomic.Int32
	untoldAt       atomic.Pointer[time.Time] // when the leader's work was last seen not to have been told to stop
}

// campaign runs one call of lead until ctx is done. Only MAX_HOLD may end a term, and nothing may end the call.
func (e *election) campaign(ctx context.Context, r *run) {
	j := &job{call: &call{r: r}, model: model{form: formLead}}
	j.begin(request{}, yearsLease)
	for {
		select {
		case <-ctx.Done():
			return
		case rep := <-j.ch:
			r.fail("lead has ended with %q (%s)", rep.Result, rep.Message)
		case <-j.queue(request{Step: stepLook}).ch:
		}
		elected, term := time.Now(), e.terms.Add(1)
		if e.working.Add(1) > 1 {
			e.failOverlap(r, term)
		}
		for asked := time.Now(); j.step(request{Step: stepLook}).Told == 0; asked = time.Now() {
			e.untoldAt.Store(new(asked))
			if ctx.Err() != nil {
				return
			}
			time.Sleep(100 * time.Millisecond)
		}
		if led := time.Since(elected); led < yearsMaxHold*3/4 {
			r.failSlow("term %d has lasted only %v", term, led)
		}
		time.Sleep(stopTime)
		e.working.Add(-1)
		j.queue(request{Step: stepStop})
	}
}

// failOverlap blames the machine only if the last leader may have had its notice, and its work was slow to stop.
func (e *election) failOverlap(r *run, term int32) {
	fail := r.failSlow
	if at := e.untoldAt.Load(); at != nil && time.Since(*at) < stopTime {
		fail = r.fail
	}
	fail("term %d has begun while the last leader's work runs", term)
}
