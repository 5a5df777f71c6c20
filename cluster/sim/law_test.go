package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/seed"
)

// The law of availability, as docs/reference/failures.md states it:
//
// One node or one link has faults, possibly several, and all else is healthy. If the other voters are a quorum, in both
// the old and the new membership, then grants resume within 10 s of the fault's last change, and leadership settles. A
// client that lists all nodes, and reaches what a healthy member reaches, keeps a lease of 30 s.
//
// exceptions_test.go has the exceptions.
const (
	resumeWithin  = 10 * time.Second
	longestOutage = 16 * time.Second // what a lease of 30 s survives, by guarantees.md
	watchedFor    = 20 * time.Second // after grants must have resumed
)

// A trial is one random schedule under the law.
type trial struct {
	*story
	old, new   []*node // the voters before and after the operator's request
	victim     *node   // the faulty node, or one end of the faulty link
	otherEnd   *node   // nil unless only a link is faulty
	lastChange moment
}

func TestAvailability(t *testing.T) {
	need.Slow(t)
	seeds, excused := seed.All(t, schedules()), map[string]int{}
	for _, number := range seeds {
		tr := runTrial(number)
		if tr.judge.violation == nil {
			excused[tr.check()]++
		}
		if err := tr.judge.violation; err != nil {
			t.Fatalf("seed %d: %v\n%s\n%s", number, err, strings.Join(tr.events, "\n"), seed.Advice(t, number))
		}
	}
	t.Logf("%d schedules, by exception: %v", len(seeds), excused)
	if len(seeds) > 1 && excused[""] < len(seeds)*9/10 {
		t.Error("the exceptions excuse more than a tenth of the schedules")
	}
}

func runTrial(number uint64) *trial {
	tr := &trial{story: newStory(number, 3+int(number%3))}
	for _, c := range tr.clients {
		c.last = number%4 != 0 // mostly, only the residents ask
	}
	request := tr.drawRequest()
	tr.drawVictim()
	for _, n := range tr.old {
		if slices.Contains(tr.new, n) && (n != tr.victim || tr.otherEnd != nil) {
			tr.residents = append(tr.residents, newResident(tr.world, n.id))
		}
	}
	requestAt := tr.now.add(3 * time.Second)
	tr.at(requestAt, request)
	for range 1 + tr.rng.IntN(3) {
		span := oneOf(tr.world, 10*time.Millisecond, 300*time.Millisecond, 3*time.Second, 3*time.Second)
		tr.plan(requestAt.add(tr.upTo(2*span)-span), tr.drawFault())
	}
	for tr.now < tr.lastChange.add(resumeWithin+watchedFor) && tr.judge.violation == nil {
		tr.runFor(time.Second)
	}
	return tr
}

func oneOf[T any](w *world, all ...T) T { return all[w.rng.IntN(len(all))] }

func without(all []*node, n *node) []*node {
	return slices.DeleteFunc(slices.Clone(all), func(other *node) bool { return other == n })
}

// drawRequest returns what the operator does, and sets both memberships.
func (tr *trial) drawRequest() func() {
	tr.old = slices.Clone(tr.nodes)
	tr.new = tr.old
	n := oneOf(tr.world, tr.old...)
	switch kind := tr.rng.IntN(6); {
	case kind < 2:
		tr.new = without(tr.old, n)
		return func() { tr.note("n%d is to be removed", n.id); tr.remove(n) }
	case kind == 2 && len(tr.old) < maxMembers:
		n = newcomer(tr.world)
		tr.new = tr.nodes
		return func() { tr.note("n%d is to be added", n.id); tr.add(n) }
	case kind == 3:
		to := oneOf(tr.world, 0, n.id)
		return func() { tr.note("a transfer to %d is requested", to); tr.transfer(to) }
	}
	return func() {}
}

// drawVictim draws a node that neither membership needs, and prefers the leader.
func (tr *trial) drawVictim() {
	isSpare := func(voters []*node) bool { return len(without(voters, tr.victim)) > len(voters)/2 }
	for tr.victim == nil || !isSpare(tr.old) || !isSpare(tr.new) {
		tr.victim = oneOf(tr.world, tr.leader(), oneOf(tr.world, tr.nodes...))
	}
	if tr.chance(0.3) {
		tr.otherEnd = oneOf(tr.world, without(tr.nodes, tr.victim)...)
	}
}

// plan schedules a change of the fault.
func (tr *trial) plan(at moment, change func()) {
	tr.lastChange = max(tr.lastChange, at)
	tr.at(at, change)
}

// maybeEnd ends some faults after a while.
func (tr *trial) maybeEnd(what string, end func()) {
	if tr.chance(0.3) {
		tr.plan(tr.now.add(tr.upTo(5*time.Second)), func() { tr.note("%s is over", what); end() })
	}
}

func (tr *trial) drawFault() func() {
	kinds := []func(){tr.delayLinks, tr.delayLinks, tr.losePackets, tr.cutLinks}
	if tr.otherEnd == nil {
		kinds = append(kinds, tr.crashNode, tr.crashNode, tr.pauseNode, tr.slowDisk, tr.hangDisk)
	}
	return oneOf(tr.world, kinds...)
}

// drawLinks returns all or some of the links that may be faulty, in one direction or both.
func (tr *trial) drawLinks() (links [][2]uint64) {
	peers := without(tr.nodes, tr.victim)
	if tr.otherEnd != nil {
		peers = []*node{tr.otherEnd}
	}
	outward, inward := oneOf(tr.world, 1, 1, 1, 0.5, 0), oneOf(tr.world, 1, 1, 1, 0.5, 0)
	for _, peer := range peers {
		if tr.chance(outward) {
			links = append(links, [2]uint64{tr.victim.id, peer.id})
		}
		if tr.chance(inward) {
			links = append(links, [2]uint64{peer.id, tr.victim.id})
		}
	}
	return links
}

// delayLinks lets delays rise, at once or slowly. They may then fall, but not to zero.
func (tr *trial) delayLinks() {
	links := tr.drawLinks()
	change := func(delay, within time.Duration) {
		tr.note("the delay of %v goes to about %v within %v", links, delay, within)
		for _, l := range links {
			tr.link(l[0], l[1]).changeDelay(tr.now, delay+tr.upTo(1+delay/5), within)
		}
	}
	peak, within := 1+tr.upTo(time.Second), oneOf(tr.world, 0, time.Second, 4*time.Second)
	change(peak, within)
	tr.plan(tr.now.add(within), func() {
		tr.maybeEnd("the peak", func() { change(tr.upTo(peak), 0) })
	})
}

func (tr *trial) losePackets() {
	links, loss := tr.drawLinks(), oneOf(tr.world, 0.02, 0.1, 0.3, 0.6)
	set := func(loss float64) {
		for _, l := range links {
			tr.link(l[0], l[1]).loss = loss
		}
	}
	tr.note("%v lose %v of their packets", links, loss)
	set(loss)
	tr.maybeEnd("the loss", func() { set(0) })
}

func (tr *trial) cutLinks() {
	links := tr.drawLinks()
	if len(links) == 1 && tr.chance(0.5) {
		tr.note("a firewall blocks %v", links)
		tr.link(links[0][0], links[0][1]).blocked = true
		return
	}
	set := func(cut bool) {
		for _, l := range links {
			tr.cut[l] = cut
		}
	}
	tr.note("%v are cut", links)
	set(true)
	tr.maybeEnd("the cut", func() { set(false) })
}

func (tr *trial) crashNode() {
	if n := tr.victim; n.up {
		tr.note("n%d crashes", n.id)
		oneOf(tr.world, n.crash, n.kill, n.kill)()
		tr.maybeEnd("the crash", n.start)
	}
}

func (tr *trial) pauseNode() {
	n := tr.victim
	tr.note("n%d pauses", n.id)
	faults["stall"](tr.story, n, 0)
	tr.maybeEnd("the pause", func() { n.pausedUntil = 0; n.wake() })
}

func (tr *trial) slowDisk() {
	n, by := tr.victim, tr.upTo(oneOf(tr.world, 1500*time.Millisecond, 5*time.Second))
	tr.note("n%d's syncs take %v", n.id, by)
	faults["slow"](tr.story, n, by)
	tr.maybeEnd("the slowness", func() { n.fault.slowUntil = 0 })
}

func (tr *trial) hangDisk() {
	n := tr.victim
	tr.note("n%d's disk hangs", n.id)
	faults["hang"](tr.story, n, 0)
	tr.maybeEnd("the hang", func() { n.fault.hungUntil = 0 })
}

// check reports a breach of the law to the judge, or else returns the exception that excuses it, if there was one.
func (tr *trial) check() (excuse string) {
	for _, r := range tr.residents {
		if tr.isServed(r) {
			continue
		}
		excuse = tr.excuse(r)
		if excuse == "" {
			tr.judge.wrong("the client at n%d has had no grant for %v: %s", r.site, r.longestGap(tr.began), tr.symptom())
		}
	}
	// A leader with a lossy link may serve for a long time before it is replaced.
	late := slices.DeleteFunc(slices.Clone(tr.epochs), func(at moment) bool { return at < tr.lastChange.add(resumeWithin) })
	if len(late) > 2 {
		tr.judge.wrong("leadership does not settle")
	}
	return excuse
}

func (tr *trial) isServed(r *resident) bool {
	return r.longestGap(tr.lastChange) <= resumeWithin && r.longestGap(tr.began) <= longestOutage
}

func (tr *trial) symptom() string {
	leader := tr.leader()
	switch {
	case leader == nil || !leader.runs():
		return "no node leads"
	case tr.now > tr.judge.lastGrant.add(resumeWithin):
		return "the leader confirms nothing"
	case slices.ContainsFunc(tr.residents, func(r *resident) bool { return r.unservedFor() > resumeWithin }):
		return "the leader serves only other sites"
	}
	return "grants have resumed too late"
}
