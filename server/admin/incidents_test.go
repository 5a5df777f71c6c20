package admin

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/netip"
	neturl "net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/internal/replica"
	"ticketing.example/loop"
)

// pageShows opens the dashboard in a browser, and looks for each pattern.
func pageShows(t *testing.T, url string, patterns ...string) (shown string) {
	t.Helper()
	shown, _, _ = strings.Cut(browse(t, url, "--dump-dom"), "<script>")
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(shown) {
			t.Errorf("the page lacks %s", pattern)
		}
	}
	return shown
}

func sourceWith(gauge loop.Gauge) *fakeSource {
	source := newFake()
	source.snap = func(int) loop.Snapshot { return loop.Snapshot{Ready: true, MaxWaiters: 1, Gauges: []loop.Gauge{gauge}} }
	return source
}

// leakingSource has 200 connections of as many hosts, and then 824 of one client.
type leakingSource struct{ *fakeSource }

func (leakingSource) Connections(context.Context) (all []loop.LiveConnection, err error) {
	for i := range 1024 {
		c := loop.Connection{Number: uint32(i + 1), Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(min(i, 200))}), uint16(i+1))}
		if i >= 200 {
			c.Name = "<b>leak"
		}
		all = append(all, loop.LiveConnection{Connection: c})
	}
	return all, nil
}

func TestConnectionLeakInABrowser(t *testing.T) {
	url, _ := listen(t, newServer(t, leakingSource{sourceWith(loop.Gauge{Name: "connections", Used: 1024, Limit: 1024})}))
	pageShows(t, url, `>limit reached<`, `level-warning">this node refuses new clients at MAX_CONNECTIONS`, `<div id="most" class="most">`,
		`id="top-names"><tr><td>&lt;b&gt;leak<.*>824<.*>\(no name\)<.*>200<`, `id="top-hosts"><tr><td>10\.0\.0\.200</td><td class="number">824<`)
}

func TestOnlyRecentRefusalsAreInTheBannerInABrowser(t *testing.T) {
	for perPoll := range uint64(2) {
		var refused atomic.Uint64
		source, started := newFake(), time.Now()
		source.snap = func(int) loop.Snapshot {
			return loop.Snapshot{Ready: true, Started: started, MaxWaiters: 1, Refused: 10 + refused.Add(perPoll)}
		}
		url, _ := listen(t, newServer(t, source))
		if shown := strings.Contains(pageShows(t, url), `level-warning">this node has just refused new clients`); shown != (perPoll > 0) {
			t.Errorf("%d refusals per poll: in the banner: %v", perPoll, shown)
		}
	}
}

func TestPageUnderAPrefixInABrowser(t *testing.T) {
	url, _ := listen(t, newServer(t, sourceWith(loop.Gauge{Name: "keys", Limit: 10, Open: true})))
	node, err := neturl.Parse(url)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httptest.NewServer(http.StripPrefix("/locks", httputil.NewSingleHostReverseProxy(node)))
	defer proxy.Close()
	shown := pageShows(t, proxy.URL+"/locks/#deploy", `class="state ready" role="status">ready<`, `>OK: the node serves<`, `<title>Ticketing<`, `No key is held`, `Nobody holds this key`)
	if strings.Contains(shown, `href="/`) {
		t.Error("a link leaves the prefix")
	}
}

func TestSlowClusterInABrowser(t *testing.T) {
	status := busyCluster()
	status.Members[0].Health.CommitSeconds = 0.252
	status.Members[1].Health = &replica.Health{RoundTripSeconds: 0.15}
	status.Members[2].Health = &replica.Health{WriteSeconds: 0.2, CPUWaitSeconds: new(0.07)}
	url, _ := listen(t, newClusterServer(t, &fakeCluster{status: withReports(status)}))
	pageShows(t, url, `commit time 252 ms`, `level-notice">slow commits`,
		`>n2<.*>slow network<.*"round trip">150 ms<.*>n3<.*>short of CPU<.*"CPU wait">70 ms<`)
}

func TestBadDisksInABrowser(t *testing.T) {
	status := busyCluster()
	status.NotReady = "the disk of this node hangs"
	status.Members[0].Health = &replica.Health{WriteSeconds: 0.0005, DiskFault: "hung", WritingSeconds: new(61.0)}
	status.Members[1].Health = &replica.Health{DiskFault: "snapshot_hung", WritingSeconds: new(0.0), SnapshotSeconds: new(62.0)}
	status.Members[2].Health = &replica.Health{}
	url, _ := listen(t, newClusterServer(t, &fakeCluster{status: withReports(status)}))
	pageShows(t, url, `>not ready<`, `>the disk of n1 hangs.*>a snapshot of n2 hangs`,
		`>n1<.*>disk hangs<.*"disk write">hung for 1 min 1 s<.*>n2<.*"disk write">snapshot hung for 1 min 2 s<`)
}

func TestLostQuorumOutranksThePauseInABrowser(t *testing.T) {
	status := busyCluster()
	status.Leader, status.Serving, status.QuorumLost, status.PauseSeconds = "", false, true, 3600
	url, _ := listen(t, newClusterServer(t, &fakeCluster{status: status}))
	pageShows(t, url, `role="status">quorum lost<`)
}

func TestLostQuorumClaimsNothingInABrowser(t *testing.T) {
	status := busyCluster()
	status.Leader, status.Serving, status.QuorumLost = "", false, true
	url, _ := listen(t, newClusterServer(t, &fakeCluster{status: status}))
	pageShows(t, url, `>n2</td><td data-label="">unknown<`, `Active keys</span><span class="numbers">not known<`,
		`Active keys</div><div class="value">–</div><div class="total">not known`)
}
