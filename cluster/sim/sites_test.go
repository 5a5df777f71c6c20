package sim

import (
	"fmt"
	"slices"
	"time"

	"ticketing.example/cluster/core"
)

const (
	askInterval    = 400 * time.Millisecond
	pingTimeout    = time.Second     // client rule §3.4
	searchAfter    = 2 * time.Second // client rule §2.13
	connectTimeout = 2 * time.Second // for two round trips: TCP and TLS
)

// A resident is a client at a node's site, and so shares that node's links. It lists all nodes, and keeps asking for free
// keys. It polls all nodes at once, so it finds a leader sooner than the real client, which package whole has.
type resident struct {
	w       *world
	site    uint64
	at      *node    // the node that it takes for the leader
	heardAt moment   // when that node last answered a ping
	blocked []*node  // a firewall keeps it from these
	grants  []moment // when each has arrived; the first is its start
}

func newResident(w *world, site uint64) *resident {
	r := &resident{w: w, site: site, at: w.leader(), heardAt: w.now, grants: []moment{w.now}}
	w.after(w.upTo(askInterval), r.act)
	return r
}

func (r *resident) unservedFor() time.Duration {
	return time.Duration(r.w.now - r.grants[len(r.grants)-1])
}

func (r *resident) act() {
	r.w.after(askInterval, r.act)
	if r.pingIsAnswered() {
		r.heardAt = r.w.now
	}
	for _, n := range r.w.nodes {
		if n == r.at || r.w.now > r.heardAt.add(searchAfter) {
			r.ask(n)
		}
	}
}

// pingIsAnswered is true for a node that believes that it leads, whether or not it confirms anything.
func (r *resident) pingIsAnswered() bool {
	if !r.at.runs() || slices.Contains(r.blocked, r.at) {
		return false
	}
	return r.at.core.Role() == core.Leading && r.w.roundTrip(r.site, r.at.id) < pingTimeout
}

func (r *resident) ask(n *node) {
	w := r.w
	there, back := w.transit(r.site, n.id), w.transit(n.id, r.site)
	var connecting time.Duration
	if n != r.at || r.heardAt != w.now {
		connecting = w.roundTrip(r.site, n.id) + w.roundTrip(r.site, n.id)
	}
	if connecting > connectTimeout || slices.Contains(r.blocked, n) {
		return
	}
	w.after(connecting+there, func() { n.deliver(func() { r.arrive(n, back) }) })
}

// arrive runs on the node, whose reply takes the time back.
func (r *resident) arrive(n *node, back time.Duration) {
	w := r.w
	if n.core.Role() != core.Leading {
		if leader := w.node(n.core.Redirect()); leader != nil {
			n.stranded.Redirected(r.site, w.now.time())
			w.after(back, func() { r.at = leader })
		}
		return
	}
	request := w.requestFreeKey()
	request.client.onGrant = func() {
		w.after(back, func() { r.at, r.grants = n, append(r.grants, w.now) })
	}
	n.server.handle(request)
}

// longestGap returns the longest time without a grant since a moment.
func (r *resident) longestGap(since moment) (longest time.Duration) {
	for _, at := range append(r.grants, r.w.now) {
		longest = max(longest, time.Duration(at-since))
		since = max(since, at)
	}
	return longest
}

func (w *world) requestFreeKey() *request {
	w.events++
	c := &client{w: w, index: clients, last: true}
	c.asked = &request{id: w.events, client: c, key: fmt.Sprint("probe-", w.events), limit: 1, lease: 1, sent: w.now, boundary: w.judge.greatest}
	return c.asked
}
