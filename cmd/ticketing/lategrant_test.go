package main

import (
	"errors"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// Without the renewal, SIGTERM is due before the guard hears of a later expiry.
func TestLockRunsItsCommandAfterALateGrant(t *testing.T) {
	t.Parallel()
	servertest.Conclusive(t, func() bool {
		s := newPeer(t, nil, scripted.Honest())
		s.Script(scripted.After(3200*time.Millisecond, scripted.Honest()))
		begun := time.Now()
		job := servertest.StartJob(t, servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + s.addr},
			"lock", "k", "--lease=5s", "--wait=0s", "--", "sh", "-c", "echo begun; sleep 1; echo done"))
		job.AwaitExit()
		if stalled := time.Since(begun) > 4700*time.Millisecond; stalled && job.Out.String() != "begun\ndone\n" {
			return false
		}
		job.Exits(exitOK)
		return true
	})
}

func TestALateGrantIsRenewedFirst(t *testing.T) {
	const lease, ms = 5 * time.Second, time.Millisecond
	slowly := scripted.After(200*ms, scripted.Honest())
	for name, c := range map[string]struct {
		late, maxHold time.Duration
		renewal       scripted.Order
		wantLeft      time.Duration // 0 means that CMD must not start
	}{
		"half is left":         {2500 * ms, time.Hour, slowly, 2500 * ms},
		"less is left":         {2501 * ms, time.Hour, slowly, lease - 200*ms},
		"no extensions":        {3000 * ms, 0, slowly, 2000 * ms},
		"MAX_HOLD is reached":  {3000 * ms, lease, slowly, 2000 * ms},
		"no answer":            {3000 * ms, time.Hour, scripted.Silent(), 0},
		"the grant is revoked": {3000 * ms, time.Hour, scripted.NotHeld(), 0},
	} {
		for _, keys := range [][]string{{"a"}, {"a", "b"}} {
			t.Run(name+"/"+codec.JoinKeys(keys...), func(t *testing.T) {
				inVirtualTime(t, func(t *testing.T, srv *scripted.Server, cl *client.Client) {
					srv.MaxHold(c.maxHold)
					srv.Script(scripted.After(c.late, scripted.Honest()), c.renewal)
					flags := attemptFlags{atomic: len(keys) > 1, renewsLateGrant: true}
					flags.setDefaults(0, lease)
					all, err := flags.acquire(t.Context(), cl, keys, time.Now(), []client.Option{client.Lease(lease)})
					if c.wantLeft == 0 {
						if _, ok := errors.AsType[*client.InsufficientLeaseError](err); !ok {
							t.Errorf("the error is %v, want one about the lease, after which lock waits again", err)
						}
						return
					}
					if err != nil {
						t.Fatal(err)
					}
					if left := time.Until(all.earliestExpiry()); (left - c.wantLeft).Abs() > 2*renewalPollInterval {
						t.Errorf("CMD would start with %v of its lease, want %v", left, c.wantLeft)
					}
				})
			})
		}
	}
}
