package cluster

import (
	"crypto/x509"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/cluster/state"
	"ticketing.example/internal/api"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/replica"
	"ticketing.example/server/health"
)

// judgeHealth returns the health report for three members, with the texts that n writes about settings and
// certificates. n1 leads, and has the given link to n2.
func judgeHealth(n *Node, toN2 replica.Link, n3NotReady string) *api.Health {
	s := &replica.Status{Node: "n1", Leader: "n1", Members: []replica.Member{
		{Name: "n1", ID: "1", Voter: true, Health: &replica.Health{}, Vitals: &replica.Vitals{Links: map[string]replica.Link{"n2": toN2}}},
		{Name: "n2", ID: "2", Voter: true, Health: &replica.Health{}, Vitals: &replica.Vitals{}},
		{Name: "n3", ID: "3", Voter: true, Health: &replica.Health{}, Vitals: &replica.Vitals{NotReady: n3NotReady}},
	}}
	n.describeTraits(s)
	n.describeCertificates(s)
	return health.Judge(&api.Status{Cluster: s})
}

// Package health understands the texts that a node really writes about certificates, mismatches and readiness.
func TestHealthParsesTheTextsOfARealNode(t *testing.T) {
	newNode := func(t *testing.T) *Node {
		n := newSteppedNode(t)
		n.mustBootstrap(t, state.Member{Name: "n2", ID: 2}, state.Member{Name: "n3", ID: 3})
		return n
	}
	t.Run("certificates", func(t *testing.T) {
		n := newNode(t)
		expired := &x509.Certificate{Raw: []byte{0}, NotAfter: time.Now().Add(-time.Hour)}
		_, err := expired.Verify(x509.VerifyOptions{Roots: x509.NewCertPool()})
		for _, name := range []string{"n2", "n3"} {
			n.dueCertificates.Store(name, []string{credentials.Chain{expired}.Warning(credentials.PeerRole, time.Now())})
		}
		h := judgeHealth(n, replica.Link{SilentSeconds: 9, Fault: faultOf(err), Error: failureText(err)}, "")
		if len(h.Findings) != 1 {
			t.Errorf("the expiry does not explain the link: %+v", h.Findings)
		}
		for i, want := range []string{"healthy", "certificate warning", "certificate warning"} {
			if h.Members[i].State != want {
				t.Errorf("%+v, want %s", h.Members[i], want)
			}
		}
	})
	t.Run("mismatches", func(t *testing.T) {
		n := newNode(t)
		n.noteAnswer("n2", &helloAnswer{hello: hello{ID: 2, Settings: &replica.Settings{MaxHoldSeconds: 7}}})
		n.noteAnswer("n3", &helloAnswer{hello: hello{Cluster: "test", ID: 7}, Members: []state.Member{{ID: 7}}})
		n.updatePeers(func(t *peerTable) {
			t.edit(2).secretsDiffer = true
			t.edit(2).answeredAt = time.Now().Add(time.Hour) // stays recent on a slow machine
			t.edit(7).answeredAt = time.Now().Add(time.Hour)
		})
		findings := judgeHealth(n, replica.Link{}, "").Findings
		for subject, needsCure := range map[string]bool{"MAX_HOLD:": true, "accepted secrets:": false, "CLUSTER_DATA_DIR:": false} {
			i := slices.IndexFunc(findings, func(f api.Finding) bool { return strings.Contains(f.Text, subject) })
			if i < 0 {
				t.Errorf("no finding mentions %q, want one; the findings are %+v", subject, findings)
				continue
			}
			const cure = "give all members the same"
			if got := strings.Contains(findings[i].Text, cure); got != needsCure {
				t.Errorf("finding %q contains the advice %q: %v, want %v", findings[i].Text, cure, got, needsCure)
			}
		}
	})
	t.Run("readiness", func(t *testing.T) {
		n := newNode(t)
		n.noteRemoved()
		findings := judgeHealth(n, replica.Link{}, n.whyNotReady()).Findings
		if len(findings) != 1 {
			t.Fatalf("a removed member causes %d findings, want 1: %+v", len(findings), findings)
		}
		if want := "(n3 was removed)"; !strings.Contains(findings[0].Text, want) {
			t.Errorf("the finding is %q, want it to contain %q", findings[0].Text, want)
		}
	})
}
