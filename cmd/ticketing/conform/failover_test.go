package conform

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// driverVariable has the command line of a driver to test in place of the one of the
// Go client, one argument per line. clients/check.sh sets it.
const driverVariable = "CONFORM_DRIVER"

func driverArgs(t testing.TB) []string {
	if argv := os.Getenv(driverVariable); argv != "" {
		return strings.Split(argv, "\n")
	}
	return []string{GoDriver(t)}
}

func drivesPython() bool { return strings.Contains(os.Getenv(driverVariable), "driver.py") }

// GoDriver builds the driver of the Go client and returns its path.
func GoDriver(t testing.TB, buildFlags ...string) string {
	program := filepath.Join(t.TempDir(), "godriver")
	cmd := exec.Command("go", slices.Concat([]string{"build", "-buildvcs=false", "-o", program}, buildFlags, []string{"./godriver"})...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // matches the other builds, so nothing is compiled twice
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}

// holders checks that a key has one holder at a time.
type holders struct {
	mu      sync.Mutex
	tickets map[string]*call // each key's last granted ticket
}

// enter ends the case if the driver holds another ticket for the key. The new ticket is asked
// about first: if the older one is held after that, both were held at the same time.
func (h *holders) enter(r *run, key string, ticket *call) {
	h.mu.Lock()
	other := h.tickets[key]
	h.tickets[key] = ticket
	h.mu.Unlock()
	if other != nil && r.held(ticket) && r.held(other) {
		r.fail("%s has two holders, with the tokens %s and %s", key, other.rep.Token, ticket.rep.Token)
	}
}

// TestLeaderIsKilled runs a driver in a cluster whose leader is killed. A key never has
// two holders, and all callers go on.
func TestLeaderIsKilled(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	const callers, keys = 12, 3
	cluster := servertest.NewCluster(t, 3)
	cluster.StartAll()
	d, err := startDriver(driverArgs(t))
	if err != nil {
		t.Fatal(err)
	}
	defer d.shutDown()
	r := &run{driver: d}
	r.open(cluster.ClientAddrs()...)

	const lease = 3 * time.Second
	h := holders{tickets: make(map[string]*call)}
	var grants [callers]atomic.Int64
	var stop atomic.Bool
	var wg sync.WaitGroup
	for i := range callers {
		wg.Go(func() {
			key := fmt.Sprintf("key-%d", i%keys)
			err := r.catch(func(r *run) {
				for !stop.Load() {
					c := r.acquireFor(key, acquireParams{wait: 20, lease: seconds(lease.Seconds()), budget: 1})
					if c.wantWithin(40*time.Second, granted, notGranted, notExecuted, indeterminate).Result != granted {
						continue
					}
					h.enter(r, key, c)
					time.Sleep(5 * time.Millisecond)
					end := r.release(c).wantWithin(40*time.Second, released, indeterminate, notGranted)
					if took := time.Since(c.startedAt); end.Result == notGranted && took < lease {
						r.fail("the server refuses the release of %s after %v, within its lease of %v", key, took, lease)
					}
					grants[i].Add(1)
				}
			})
			if err != nil {
				t.Error(err)
				stop.Store(true)
			}
		})
	}
	allGoOn := func() {
		var before [callers]int64
		for i := range grants {
			before[i] = grants[i].Load()
		}
		cluster.Until("every caller gets its key again", func() bool {
			for i := range grants {
				if grants[i].Load() < before[i]+3 {
					return stop.Load()
				}
			}
			return true
		})
	}
	allGoOn()
	leader := cluster.AwaitLeader()
	leader.Kill()
	allGoOn()
	leader.Start()
	cluster.AwaitLeader()
	allGoOn()
	stop.Store(true)
	wg.Wait()
	r.closeClient()
}

// TestLeaderIsKilledOrFrozenWhileJobsWait: no hold fails, and the waiters keep their order.
func TestLeaderIsKilledOrFrozenWhileJobsWait(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	cluster := servertest.NewCluster(t, 3, "MAX_HOLD=1h")
	cluster.StartAll()
	d, err := startDriver(driverArgs(t))
	if err != nil {
		t.Fatal(err)
	}
	defer d.shutDown()
	err = (&run{driver: d}).catch(func(r *run) {
		r.openLevel2("", cluster.ClientAddrs()...)
		jobs := []*call{r.hold(request{}, 1200, 120)}
		jobs[0].wantWithin(6*defaultTimeout, granted)
		allWait := func() {
			cluster.Until("all jobs but one wait", func() bool {
				return r.dispatch(request{Do: "inspect", Key: new("k")}, "inspect").report(6*defaultTimeout).Waiters == len(jobs)-1
			})
		}
		for range 3 {
			jobs = append(jobs, r.hold(request{}, 1200, 120))
			allWait()
			time.Sleep(500 * time.Millisecond) // far more than a loaded machine delays a request
		}
		leader := cluster.AwaitLeader()
		leader.Kill()
		allWait()
		leader.Start()
		leader = cluster.AwaitLeader()
		servertest.Pause(t, leader.Pid())
		defer leader.Signal(syscall.SIGCONT)
		allWait()
		for _, job := range jobs {
			job.wantWithin(6*defaultTimeout, granted)
			r.release(job).wantWithin(6*defaultTimeout, released, indeterminate)
		}
	})
	if err != nil {
		t.Errorf("%v\n%s", err, strings.Join(d.transcript(), "\n"))
	}
}

// BenchmarkSilentLeader is the time from a freeze of the leader, which closes no connection, until
// a waiting job is queued at the next one.
func BenchmarkSilentLeader(b *testing.B) {
	cluster := servertest.NewCluster(b, 3, "MAX_HOLD=1h")
	cluster.StartAll()
	d, err := startDriver(driverArgs(b))
	if err != nil {
		b.Fatal(err)
	}
	defer d.shutDown()
	awaitWaiter := func(frozen *servertest.Node) {
		cluster.Until("the job waits", func() bool {
			return slices.ContainsFunc(cluster.Nodes, func(n *servertest.Node) bool { return n != frozen && n.Metrics()["ticketing_waiters"] == 1 })
		})
	}
	if err := (&run{driver: d}).catch(func(r *run) {
		r.openLevel2("", cluster.ClientAddrs()...)
		r.hold(request{}, 1200, 250).wantWithin(6*defaultTimeout, granted)
		r.hold(request{}, 1200, 250)
	}); err != nil {
		b.Fatal(err)
	}
	var took []time.Duration
	for b.Loop() {
		leader := cluster.AwaitLeader()
		awaitWaiter(nil)
		time.Sleep(time.Second + rand.N(time.Second)) // any phase of the client's checks
		begun := time.Now()
		leader.Signal(syscall.SIGSTOP)
		awaitWaiter(leader)
		took = append(took, time.Since(begun))
		leader.Kill()
		leader.Start()
	}
	slices.Sort(took)
	b.ReportMetric(took[len(took)/2].Seconds(), "median-s")
	b.ReportMetric(took[len(took)-1].Seconds(), "max-s")
}
