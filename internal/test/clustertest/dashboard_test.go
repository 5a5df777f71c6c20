package clustertest

import (
	"fmt"
	"testing"

	"ticketing.example/internal/test/browser"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// watchClaims makes a page note each claim that the pool is not held, however briefly it is shown.
const watchClaims = `new MutationObserver(() => {
  for (const claim of document.body.innerText.match(/No key is held|Nobody holds|\d free slot/g) ?? []) claims.add(claim);
}).observe(document.body, { subtree: true, childList: true, characterData: true, attributes: true }, (window.claims = new Set()))`

// One page is open on the leader, which is cut off from the other members, and one on a follower.
func TestDashboardOnBothSidesOfAPartition(t *testing.T) {
	t.Parallel()
	need.Tool(t, "nft")
	if !servertest.Isolate(t) {
		return
	}
	s := newMultiSiteCluster(t, 3)
	s.StartAll()
	tokens := takeSlots(t, newNamedClient(t, "job", s.ClientAddrs()...), 4)
	open := func(n *servertest.Node) *browser.Tab {
		tab := browser.Open(t, "http://"+n.AdminAddr()+"/#gpu")
		tab.Await(`seen("#shares")`, `(?s)slot 0.*slot 3`)
		tab.Eval(watchClaims)
		return tab
	}
	freeButton := func(slot int) string { return fmt.Sprintf(`#shares [value="%d"]`, tokens[slot]) }
	cutOff := s.AwaitLeader()
	minority, majority := open(cutOff), open(s.nodeAfter(cutOff))
	tabs := []*browser.Tab{minority, majority}
	minority.Click(freeButton(1))

	repair := s.dropPackets(cutOff, "")
	minority.Await(`seen("#state")`, `^(no leader|quorum lost)$`)
	minority.Await(`seen("#verdict")`, `^CRITICAL: `+cutOff.Name+` reaches no other member`)
	for _, id := range []string{"#one-holder", "#no-keys", "#no-problems"} {
		minority.Await(`seen("`+id+`")`, `^Not known: this node knows no leader`)
	}
	minority.Await(`[seen("#shares"), seen("#free-slots"), seen("#transfer")]`, `^,,$`)
	minority.Click("#ask-yes")
	minority.Await(`seen("#ask-error")`, `^Nothing was changed: this node knows no leader`)
	minority.Click("#ask-no")

	majority.Await(`seen("#shares")`, `(?s)slot 1, if it asked for one.*slot 2, if it asked for one`)
	majority.Await(`seen("#verdict")`, `^WARNING: n\d leads, but the cluster cannot lose another node`)
	majority.Await(`seen("#members")`, cutOff.Name+`\s+\w+\s+unreachable`)
	majority.Await(`seen("#timeline-about")`, cutOff.Name+` unreachable`)
	majority.Click(freeButton(2))
	majority.Click("#ask-yes")
	majority.Await(`seen("#notice-text")`, `^Freed one share of gpu \(slot 2, if it asked for one\), held by job`)

	repair()
	for _, tab := range tabs {
		tab.Await(`seen("#shares").match(/slot \d/g)`, `^slot 0,slot 1,slot 3$`)
		tab.Await(`seen("#timeline")`, `freed`)
		tab.Await(`[seen("#old-figures"), seen("#own-figures"), ...claims]`, `^,$`)
	}
}
