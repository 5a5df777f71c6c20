package conform

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// mixedLease outlasts a failover, also that of a frozen leader.
const mixedLease seconds = 10

// mixedKeys has keys that UTF-16 sorts in another order.
var mixedKeys = append(numberedKeys("orders/", 28), "orders/\uff5e", "orders/\U0001F600")

// realGroup is workers of mixedKeys on real servers, each in a driver of its own.
type realGroup struct {
	t        *testing.T
	addrs    []string
	observer *client.Client
	workers  map[string]*spreadJob // those that should have keys now, by name
	tokens   map[string]uint64     // the highest token that each key's work has had
}

func newRealGroup(t *testing.T, addrs []string) *realGroup {
	observer, err := client.New(client.Config{Addrs: addrs})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { observer.Close() })
	return &realGroup{t: t, addrs: addrs, observer: observer, workers: map[string]*spreadJob{}, tokens: map[string]uint64{}}
}

// play runs a scenario, which fails as a case does.
func (g *realGroup) play(scenario func()) {
	if err := new(run).catch(func(*run) { scenario() }); err != nil {
		g.t.Fatal(err)
	}
}

func (g *realGroup) join(name string, argv []string) {
	d, err := startDriver(argv)
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() {
		d.shutDown()
		if lines := d.transcript(); g.t.Failed() {
			g.t.Logf("%s:\n%s", name, strings.Join(lines[max(0, len(lines)-20):], "\n"))
		}
	})
	r := &run{driver: d}
	r.open(g.addrs...)
	g.workers[name] = r.startSpread(request{Keys: mixedKeys, Name: name}, mixedLease)
}

// remove expects no more keys on a worker, and returns it.
func (g *realGroup) remove(name string) *spreadJob {
	defer delete(g.workers, name)
	return g.workers[name]
}

// checkRest returns the owners if the keys are balanced, the work of each runs on its owner, and the server agrees.
func (g *realGroup) checkRest() (owners, error) {
	var members []member
	for _, w := range g.workers {
		members = append(members, w)
	}
	found, err := checkBalance(mixedKeys, members)
	if err != nil {
		return nil, err
	}
	for key, name := range found {
		info, err := g.observer.Inspect(g.t.Context(), key)
		if err != nil || !slices.Equal(info.Names, []string{name}) || info.Waiters > 0 {
			return nil, fmt.Errorf("%s is %v with %d waiters (%v), want held by %s with none", key, info, info.Waiters, err, name)
		}
	}
	return found, g.checkWork(found)
}

// checkWork requires that each key's work has run on its owner, with a token that no earlier owner's exceeds.
func (g *realGroup) checkWork(found owners) error {
	for name, w := range g.workers {
		status := w.status()
		for _, key := range status.Leading {
			token, _ := strconv.ParseUint(status.Tokens[key], 10, 64) // 0 before the first step
			if least := max(g.tokens[key], 1); token < least || found[key] != name {
				return fmt.Errorf("the work for %s has the token %d on %s, want %d or more on %s", key, token, name, least, found[key])
			}
			g.tokens[key] = token
		}
	}
	return nil
}

// awaitRest waits until the group is at rest after an event, which it logs.
func (g *realGroup) awaitRest(event string) (found owners) {
	began := time.Now()
	err := retry(servertest.Timeout, func() (err error) {
		found, err = g.checkRest()
		return err
	})
	if err != nil {
		g.t.Fatalf("%v after %s: %v", servertest.Timeout, event, err)
	}
	g.t.Logf("%s: at rest after %v", event, time.Since(began).Round(100*time.Millisecond))
	return found
}

// wantNoMove requires the same owners a lease after a fault of the servers. A stall of the machine can expire
// leases, so a move fails the test only if it happens each time.
func (g *realGroup) wantNoMove(event string, fault func()) {
	const tries = 3
	for range tries {
		before := g.awaitRest("before " + event)
		tokens := maps.Clone(g.tokens)
		fault()
		time.Sleep(mixedLease.duration())
		if moved := before.movedTo(g.awaitRest("a lease after " + event)); moved == 0 && maps.Equal(tokens, g.tokens) {
			return
		}
		g.t.Logf("after %s, the tokens are %v, want %v", event, g.tokens, tokens)
	}
	g.t.Errorf("keys have moved after %s in each of %d tries, want none to", event, tries)
}

// Workers of all five clients, and one of the last release, share one group on a cluster. Each is killed or frozen,
// and the leader is both.
func TestMixedGroup(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	drivers := buildAllDrivers(t)
	drivers["released"] = pythonDriver(servertest.ReleasedSource(t, servertest.LastRelease, "clients/python"), "threads")
	cluster := servertest.NewCluster(t, 3, "MAX_HOLD=1h")
	cluster.StartAll()
	g := newRealGroup(t, cluster.ClientAddrs())
	g.play(func() {
		for name, argv := range drivers {
			g.join(name, argv)
		}
		g.awaitRest("the start")
		g.wantNoMove("a kill of the leader", func() {
			leader := cluster.AwaitLeader()
			leader.Kill()
			cluster.AwaitLeader()
			leader.Start()
		})

		g.killAndFreeze(drivers, "Java", "asyncio", "TypeScript")
		leader := cluster.AwaitLeader()
		servertest.Pause(t, leader.Pid()) // this failover meets the workers' faults
		g.killAndFreeze(drivers, "TypeScript", "Go", "threads", "released")
		leader.Signal(syscall.SIGCONT)

		g.remove("Java").close()
		g.awaitRest("a stop")
	})
}

// killAndFreeze kills one worker and freezes others, until the rest have their keys. Then all return.
func (g *realGroup) killAndFreeze(drivers map[string][]string, killed string, frozen ...string) {
	g.remove(killed).r.signal(syscall.SIGKILL)
	asleep := map[string]*spreadJob{}
	for _, name := range frozen {
		asleep[name] = g.remove(name)
		asleep[name].r.suspend()
	}
	g.awaitRest(fmt.Sprintf("a kill of %s and a freeze of %s", killed, frozen))
	for name, w := range asleep {
		w.r.signal(syscall.SIGCONT)
		g.wantOnlyHeldKeys(w)
		g.workers[name] = w
	}
	g.join(killed, drivers[killed])
	g.awaitRest("their return")
}

// wantOnlyHeldKeys requires that w claims no key that another worker leads both before and after.
func (g *realGroup) wantOnlyHeldKeys(w *spreadJob) {
	for name, other := range g.workers {
		before, claimed, after := other.leading(), w.leading(), other.leading()
		for _, key := range claimed {
			if slices.Contains(before, key) && slices.Contains(after, key) {
				g.t.Errorf("%s and %s lead %s, want one of them", name, w.name, key)
			}
		}
	}
}

// The checker of TestMixedGroup finds the least fault in the balance: one key too many on one worker.
func TestMixedGroupFindsAnUnevenDeal(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	faulty := []string{buildFaultyGoDriver(t, "deal.go", "- 1) / seats", "- 1) / seats + 1")}
	g := newRealGroup(t, []string{servertest.Start(t, "MAX_HOLD=1h").Client})
	g.play(func() {
		g.join("first", faulty)
		g.join("second", faulty)
		var err error
		const want = "the workers lead 14 to 16 keys"
		isFound := servertest.Until(func() bool {
			_, err = g.checkRest()
			return err != nil && strings.Contains(err.Error(), want)
		})
		if !isFound {
			t.Errorf("the checker reports %v, want %q", err, want)
		}
	})
}
