package failover

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
	"ticketing.example/internal/base/timeconv"
)

const allHeld, verified, advice = "no lease was lost", "verified: ", "use a lease"

func TestQuietRun(t *testing.T) {
	simulate(t, func(r *rig) {
		rehearsal := r.start()
		r.pause(200 * time.Millisecond) // too short for an outage
		result := r.stop(rehearsal, 0, allHeld, verified, "!"+advice, "!CPU", "!busy", "!released")
		r.near("the least lease left", result.LeastLeaseLeft, 19.4, 0.3)
		r.near("the rate", float64(result.Grants)/result.Seconds, r.cfg.Rate, 1)
		r.near("the number of connections", float64(len(r.server.Conns())), clients, 0)
		for _, frame := range r.server.Frames() {
			if r.server.Held(frame.Key) != 0 {
				r.Fatalf("%s is still held", frame.Key)
			}
		}
	})
}

// The second pause shows that the first has not left the renewals aligned.
func TestPauseOfKnownLength(t *testing.T) {
	for _, seconds := range []float64{0.5, 2, 7, 15} {
		simulate(t, func(r *rig) {
			rehearsal := r.start()
			r.pause(timeconv.FromSeconds(seconds))
			r.pause(timeconv.FromSeconds(seconds))
			for _, o := range r.stop(rehearsal, 2, allHeld, verified).Outages {
				r.near("the time to the first grant", *o.FirstGrant, seconds, seconds/10)
				r.near("the time until all are served", o.Seconds, seconds, seconds/10)
				r.near("the least lease left", o.LeastLeaseLeft, 19.5-seconds, 0.2+seconds/10)
			}
		})
	}
}

// The fault comes right after the grants, so that each holder has nearly its whole lease left.
func TestMarginIsThatOfAJobAboutToRenew(t *testing.T) {
	for _, clients := range []int{1, 2, 40} {
		for _, c := range []struct {
			outage  time.Duration
			left    float64
			verdict string
		}{
			{8 * time.Second, 11.5, "PASSED"},
			{19 * time.Second, 0.5, "PASSED"},
			{20 * time.Second, 0, "FAILED"},
			{22 * time.Second, 0, "FAILED"},
		} {
			t.Run(fmt.Sprint(clients, " clients, ", c.outage), func(t *testing.T) {
				simulate(t, func(r *rig) {
					r.cfg.Clients = clients
					rehearsal, err := Start(r.Context(), r.cfg)
					if err != nil {
						r.Fatal(err)
					}
					r.pause(c.outage)
					result := r.stop(rehearsal, 1, c.verdict)
					r.near("the least lease left", result.LeastLeaseLeft, c.left, 0.4)
				})
			})
		}
	}
}

// In the pause after a crash, a server grants nothing for longer than a lease, but accepts renewals.
func TestOutageOfGrantsAloneCostsNoLease(t *testing.T) {
	for name, c := range map[string]struct {
		clients          int
		maxHold, crashAt time.Duration
		left             float64
	}{
		"one client":                  {1, time.Hour, 11 * time.Second, 16.5},
		"many clients":                {40, time.Hour, 11 * time.Second, 16.5},
		"a client is between holds":   {100, time.Hour, time.Second, 16.5},
		"older holds are at MAX_HOLD": {40, 51 * time.Second, 11 * time.Second, 3.3},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(r *rig) {
				var paused atomic.Bool
				r.server.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
					if f.Op == codec.OpAcquire && paused.Load() {
						return scripted.Busy()
					}
					return scripted.Honest()
				}))
				r.server.MaxHold(c.maxHold)
				r.cfg.Clients = c.clients
				rehearsal, err := Start(r.Context(), r.cfg)
				if err != nil {
					r.Fatal(err)
				}
				time.Sleep(c.crashAt)
				paused.Store(true)
				r.net.Unplug(serverHost, 3*time.Second)
				time.Sleep(35 * time.Second)
				paused.Store(false)
				time.Sleep(5 * time.Second)
				result := r.stop(rehearsal, 1, "PASSED")
				r.near("the least lease left", result.LeastLeaseLeft, c.left, 0.6)
				if result.AdvisedLease > 0 && c.maxHold == time.Hour {
					r.Errorf("the advised lease is %v s, want no advice", result.AdvisedLease)
				}
			})
		})
	}
}

// An outage can begin just after a short lock, and then shows only at the next one.
func TestResolutionOfTheMarginFollowsTheRate(t *testing.T) {
	simulate(t, func(r *rig) {
		r.cfg.Clients, r.cfg.Rate = 1, 0.2
		rehearsal := r.start()
		r.pause(8 * time.Second)
		result := r.stop(rehearsal, 1, "5.0 s for its start, 5.1 s for the lease left")
		r.near("the least lease left", result.LeastLeaseLeft, 11.5, 5.1)
	})
}

// Virtual time cannot pause the test itself.
func TestOwnLagMakesNoProbeSlow(t *testing.T) {
	p := &probe{began: time.Now()}
	r := &Rehearsal{probes: probes{slowAfter: minSlowAfter}, lag: lag{tickDue: p.began.Add(tick)}}
	now := p.began.Add(time.Minute)
	for _, want := range []bool{false, false, true} { // one tick has passed before the pause
		if got := r.isSlow(p, now); got != want {
			t.Errorf("slow after %v: %v, want %v", now.Sub(p.began), got, want)
		}
		r.lag.handleTick(now)
		now = now.Add(tick)
	}
}

func TestOutageLongerThanTheLease(t *testing.T) {
	simulate(t, func(r *rig) {
		rehearsal := r.start()
		r.pause(40 * time.Second)
		r.near("the number of holders afterwards", float64(rehearsal.Status(0).Holding), clients, 0)
		result := r.stop(rehearsal, 1, "LEASES LOST: 10;", verified, advice)
		r.near("the outage's losses", float64(result.Outages[0].LeasesLost), clients, 0)
		r.near("the advised lease", result.AdvisedLease, 67, 1)
	})
}

// At this rate, the clients' turns would take 100 s.
func TestOneReconnectIsAnOutage(t *testing.T) {
	simulate(t, func(r *rig) {
		r.cfg.Rate = 0.1
		rehearsal := r.start()
		r.net.Open()[3].ResetBoth()
		time.Sleep(time.Second)
		o := r.stop(rehearsal, 1, allHeld, verified).Outages[0]
		r.near("the outage", o.Seconds, 0, 0.1)
		r.near("the number of reconnects", float64(o.Reconnects), 1, 0)
	})
}

func TestOneStalledClientDelaysOnlyAllServed(t *testing.T) {
	simulate(t, func(r *rig) {
		rehearsal := r.start()
		r.net.Open()[3].Stall(time.Minute, true, true)
		time.Sleep(20 * time.Second)
		o := r.stop(rehearsal, 1, allHeld, verified).Outages[0]
		if *o.FirstGrant > 0.1 || o.Seconds < 0.5 {
			r.Errorf("first grant after %v s, all served after %v s", *o.FirstGrant, o.Seconds)
		}
	})
}

func TestDistantServerIsNoOutage(t *testing.T) {
	simulate(t, func(r *rig) {
		r.server.Otherwise(scripted.After(400*time.Millisecond, scripted.Honest()))
		r.stop(r.start(), 0, allHeld, verified, "a wait of 1.6 s")
	})
}

// The first holders renew several times before the last have their keys.
func TestSlowStartCostsNoLease(t *testing.T) {
	simulate(t, func(r *rig) {
		r.cfg.Lease = 6 * time.Second
		dial := r.cfg.Client.DialContext
		r.cfg.Client.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			time.Sleep(1500 * time.Millisecond)
			return dial(ctx, network, addr)
		}
		result := r.stop(r.start(), 0, allHeld)
		r.near("the least lease left", result.LeastLeaseLeft, 3.7, 0.5)
	})
}

func TestFullServerIsNamed(t *testing.T) {
	simulate(t, func(r *rig) {
		var full atomic.Bool
		r.server.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpAcquire && full.Load() {
				return scripted.Busy()
			}
			return scripted.Honest()
		}))
		rehearsal := r.start()
		full.Store(true)
		time.Sleep(time.Second)
		full.Store(false)
		r.stop(rehearsal, 1, allHeld, "as busy", "up to 20 keys")
	})
}

func TestEndInAnOutage(t *testing.T) {
	for _, after := range []time.Duration{0, 5 * time.Second} {
		simulate(t, func(r *rig) {
			rehearsal := r.start()
			r.net.Unplug(serverHost, time.Minute)
			time.Sleep(after)
			stopped := time.Now()
			r.stop(rehearsal, 1, "NO SERVICE at the end for 10 of 10", "over ", "10 keys could not be released", allHeld, verified)
			r.near("the time to stop", time.Since(stopped).Seconds(), 0, 3)
		})
	}
}

func TestMaxHoldIsNoLoss(t *testing.T) {
	for _, maxHold := range []time.Duration{2 * time.Second, 6 * time.Second, 11 * time.Second} {
		simulate(t, func(r *rig) {
			r.cfg.Lease = 6 * time.Second
			r.server.MaxHold(maxHold)
			rehearsal := r.start()
			time.Sleep(25 * time.Second)
			result := r.stop(rehearsal, 0, allHeld, verified, "reached the server's MAX_HOLD")
			r.near("the least lease left", result.LeastLeaseLeft, 3.7, 0.5)
		})
	}
}

func TestMaxHoldDoesNotHideALongOutage(t *testing.T) {
	simulate(t, func(r *rig) {
		r.server.MaxHold(r.cfg.Lease)
		rehearsal := r.start()
		r.pause(40 * time.Second)
		result := r.stop(rehearsal, 1, allHeld, verified, "least lease left: 0 s")
		r.near("the advised lease", result.AdvisedLease, 67, 1)
	})
}

// Without probes, only the holder itself gets the key again. The first lease is long over by then, and the loss has
// rewritten the ticket's deadline.
func TestForgottenLockIsGrantedToItsHolder(t *testing.T) {
	simulate(t, func(r *rig) {
		r.cfg.Clients, r.cfg.Rate = 1, 0
		rehearsal := r.start()
		time.Sleep(time.Minute)
		r.net.Kill(serverHost)
		r.startServer()
		time.Sleep(11 * time.Second)
		r.stop(rehearsal, 0, twoHolders, tokenNotRising, "LEASES LOST: 1;", "!"+verified)
	})
}

func TestForgottenLocksBelongToTheirOutage(t *testing.T) {
	simulate(t, func(r *rig) {
		rehearsal := r.start()
		r.net.Kill(serverHost)
		r.startServer()
		time.Sleep(5 * time.Second) // half of the holders learn it from a renewal, and the others from their release
		result := r.stop(rehearsal, 1, twoHolders, "!"+advice)
		r.near("the outage's losses", float64(result.Outages[0].LeasesLost), clients, 0)
	})
}

// The next renewal and the next regular probe are both more than 8 s away.
func TestForgottenLockShowsRightAfterTheOutage(t *testing.T) {
	simulate(t, func(r *rig) {
		r.cfg.Clients, r.cfg.Rate = 1, 0.1
		rehearsal := r.start()
		r.net.Kill(serverHost)
		r.startServer()
		time.Sleep(2 * time.Second)
		result := r.stop(rehearsal, 1)
		r.near("the wrong grants, after the outage and at the end", float64(result.ViolationCounts[twoHolders]), 2, 0)
	})
}

func TestHeldKeyIsGrantedToAnother(t *testing.T) {
	simulate(t, func(r *rig) {
		r.server.Otherwise(scripted.Choose(func(f scripted.Frame) scripted.Order {
			if f.Op == codec.OpAcquire && f.Wait == 0 {
				return scripted.Grant(1 << 40)
			}
			return scripted.Honest()
		}))
		r.stop(r.start(), 0, twoHolders, allHeld)
	})
}

func TestViolationOutlastsAFailedStart(t *testing.T) {
	simulate(t, func(r *rig) {
		var frames atomic.Int32
		r.server.Otherwise(scripted.Choose(func(scripted.Frame) scripted.Order {
			if frames.Add(1) <= 3 {
				return scripted.Grant(7)
			}
			return scripted.Busy()
		}))
		_, err := Start(r.Context(), r.cfg)
		if !errors.As(err, new(Violation)) {
			r.Fatalf("Start returned %v, want a Violation", err)
		}
		if want := "up to 20 keys"; !strings.Contains(err.Error(), want) {
			r.Errorf("Start's error is %q, want it to contain %q", err, want)
		}
	})
}

func TestTooFewConnections(t *testing.T) {
	simulate(t, func(r *rig) {
		dial := r.cfg.Client.DialContext
		var dials atomic.Int32
		r.cfg.Client.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if dials.Add(1) >= clients {
				return nil, scripted.ErrRefused
			}
			return dial(ctx, network, addr)
		}
		_, err := Start(r.Context(), r.cfg)
		const want = "only 9 of 10 clients were served, so check MAX_CONNECTIONS"
		if err == nil || !strings.Contains(err.Error(), want) {
			r.Errorf("Start returned %v, want an error that contains %q", err, want)
		}
	})
}

// Faults of about a lease's length make expiries, renewals and tries of the same key meet.
func TestCorrectServerIsNeverBlamed(t *testing.T) {
	simulate(t, func(r *rig) {
		r.cfg.Clients, r.cfg.Lease = 3, time.Second
		rehearsal := r.start()
		random := rand.New(rand.NewPCG(1, 2))
		for range 100 {
			length := timeconv.FromSeconds(2 * random.Float64())
			for _, conn := range r.net.Open() {
				conn.Stall(length, random.IntN(2) == 0, random.IntN(2) == 0)
				if random.IntN(8) == 0 {
					conn.ResetBoth()
				}
			}
			time.Sleep(timeconv.FromSeconds(2 * random.Float64()))
		}
		result := rehearsal.Stop()
		if result.Violated() > 0 || result.LeasesLost == 0 {
			r.Errorf("%d leases lost; violations: %v", result.LeasesLost, result.Violations)
		}
	})
}
