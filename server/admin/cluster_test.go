package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"ticketing.example/internal/api"
	"ticketing.example/internal/base/histogram"
	"ticketing.example/internal/replica"
	"ticketing.example/server/health"
)

// fakeCluster is a cluster that says and does what a test tells it to.
type fakeCluster struct {
	status  replica.Status
	changes chan string
	err     error

	memberQueries atomic.Int32 // calls of AskMember
}

func (f *fakeCluster) Status() replica.Status { return f.status }

func (f *fakeCluster) AddMember(_ context.Context, name, peer, client string) error {
	f.changes <- fmt.Sprintf("add %s %s %s", name, peer, client)
	return f.err
}

func (f *fakeCluster) RemoveMember(_ context.Context, name string) error {
	f.changes <- "remove " + name
	return f.err
}

// AskLeader has no other node to ask.
func (f *fakeCluster) AskLeader(context.Context, string, string, []byte) (int, []byte, error) {
	return 0, nil, replica.ErrNotLeader
}

func (f *fakeCluster) Init(context.Context, bool) error { return nil }

func (f *fakeCluster) AskMember(context.Context, string, string) (int, []byte, error) {
	f.memberQueries.Add(1)
	return 0, nil, context.DeadlineExceeded
}

func (f *fakeCluster) Transfer(_ context.Context, name string) error {
	f.changes <- "transfer " + name
	return f.err
}

// busyCluster is the status of a leader with a different number in every field.
func busyCluster() replica.Status {
	s := replica.Status{
		Mismatches: []string{"MAX_HOLD: n1 0s, n2 1h0m0s"}, CertificateExpires: time.Unix(1800000000, 0),
		Cluster: "ticketing", Node: "n1", Role: "leader", Serving: true, Term: 7, Leader: "n1", LeaderClient: "10.0.0.1:5225",
		Commit: 1005, Applied: 1004, SnapshotIndex: 900, Keys: 17, Token: 4711,
		Members: []replica.Member{
			{Name: "n1", ID: "00000000000000a1", Peer: "10.0.0.1:5290", Client: "10.0.0.1:5225", Voter: true,
				Health: &replica.Health{WriteSeconds: 0.0007, DiskFree: 7.5e9, DiskSize: 10e9, CPUWaitSeconds: new(0.003), CommitSeconds: 0.004}},
			{Name: "n2", ID: "00000000000000a2", Client: "10.0.0.2:5225", Voter: true,
				Health: &replica.Health{SilentSeconds: 61, Behind: 1002, RoundTripSeconds: 0.15}, Active: new(true), Match: new(uint64(1003))},
			{Name: "n3", ID: "00000000000000a3", Client: "10.0.0.3:5225", Active: new(false), Match: new(uint64(12))},
		},
		Counts: replica.Counts{Proposals: 31, Turns: 32, Reads: 33, Dropped: 34, Elections: 35, Leaders: 36, Misfits: 37, Snapshots: 38},
		Hashes: []replica.StateHash{{Index: 1024, Hash: "00000000deadbeef"}},
	}
	s.Fsync.Buckets[2], s.Fsync.Buckets[histogram.Buckets-1], s.Fsync.SumNanos = 8, 1, 2_500_000_000
	s.Commits.Buckets[12], s.Commits.SumNanos = 6, 1_500_000_000
	return s
}

// withReports adds the report of each member that answers, as that member would send it.
func withReports(s replica.Status) replica.Status {
	for i := range s.Members {
		m := &s.Members[i]
		if !health.Answers(m) {
			continue
		}
		m.Vitals = &replica.Vitals{Term: s.Term, Leader: s.Leader, Serving: s.Serving && m.Name == s.Leader, Links: map[string]replica.Link{}}
		for _, other := range s.Members {
			switch h := other.Health; {
			case other.Name == m.Name:
			case h == nil:
				m.Vitals.Links[other.Name] = replica.Link{NeverAnswered: true, Fault: replica.LinkRefused}
			default:
				roundTrip := max(h.RoundTripSeconds, m.Health.RoundTripSeconds)
				m.Vitals.Links[other.Name] = replica.Link{SilentSeconds: h.SilentSeconds, RoundTripSeconds: roundTrip, SendsRaft: health.Answers(&other)}
			}
		}
	}
	return s
}

func newClusterServer(t *testing.T, f *fakeCluster) *Server {
	t.Helper()
	f.changes = make(chan string, 1)
	s, err := New(Config{
		Source: newFake(), Cluster: f, Build: api.Build{Version: "v1.2.3"},
		Hosts: []string{"example.com"}, Logger: slog.New(slog.NewTextHandler(testWriter{t}, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// An operator may add a member long before it starts, and that must wake nobody.
func TestAnAwaitedMemberIsNotUnreachable(t *testing.T) {
	status := busyCluster()
	status.Members = append(status.Members, replica.Member{Name: "n4", Peer: "10.0.0.4:5290"})
	got, _ := scrape(t, newClusterServer(t, &fakeCluster{status: status}))
	if value, exists := got["ticketing_cluster_member_reachable{member=n4}"]; exists {
		t.Errorf("the series exists, and is %v", value)
	}
}

func TestClusterMetrics(t *testing.T) {
	s := newClusterServer(t, &fakeCluster{status: busyCluster()})
	got, _ := scrape(t, s)
	want := map[string]float64{
		"ticketing_cluster_leads": 1, "ticketing_cluster_leader_known": 1, "ticketing_cluster_term": 7,
		"ticketing_cluster_commit_index": 1005, "ticketing_cluster_applied_index": 1004, "ticketing_cluster_snapshot_index": 900,
		"ticketing_cluster_settings_mismatches": 1, "ticketing_cluster_certificate_not_after_timestamp_seconds": 1800000000,
		"ticketing_cluster_keys": 17, "ticketing_cluster_last_token": 4711,
		"ticketing_cluster_members{vote=voter}": 2, "ticketing_cluster_members{vote=learner}": 1,
		"ticketing_cluster_member_active{member=n2}": 1, "ticketing_cluster_member_active{member=n3}": 0,
		"ticketing_cluster_member_reachable{member=n1}": 1, "ticketing_cluster_member_reachable{member=n2}": 0, "ticketing_cluster_member_reachable{member=n3}": 0,
		"ticketing_cluster_member_match_index{member=n2}": 1003, "ticketing_cluster_member_match_index{member=n3}": 12,
		"ticketing_cluster_proposals_total": 31, "ticketing_cluster_turns_total": 32, "ticketing_cluster_reads_total": 33,
		"ticketing_cluster_dropped_turns_total": 34, "ticketing_cluster_elections_total": 35,
		"ticketing_cluster_leader_changes_total": 36, "ticketing_cluster_misfits_total": 37, "ticketing_cluster_snapshots_total": 38,
		"ticketing_cluster_disk_free_bytes": 7.5e9, "ticketing_cluster_disk_size_bytes": 10e9,
		"ticketing_cluster_fsync_seconds_count": 9, "ticketing_cluster_fsync_seconds_sum": 2.5,
		"ticketing_cluster_commit_seconds_count": 6, "ticketing_cluster_commit_seconds_sum": 1.5,
		"ticketing_cluster_cpu_wait_seconds":                     0.003,
		"ticketing_cluster_member_round_trip_seconds{member=n1}": 0, "ticketing_cluster_member_round_trip_seconds{member=n2}": 0.15,
	}
	for id, value := range want {
		if v, ok := got[id]; !ok || v != value {
			t.Errorf("%s = %v (there: %v), want %v", id, v, ok, value)
		}
	}
	for id := range got {
		if _, known := want[id]; strings.HasPrefix(id, "ticketing_cluster_") && !known && !strings.Contains(id, "_bucket{") {
			t.Errorf("%s has no value in this test: add it to want, and to busyCluster", id)
		}
	}
	problems, err := testutil.GatherAndLint(s.registry())
	if err != nil {
		t.Errorf("linting the metrics fails: %v", err)
	}
	if len(problems) > 0 {
		t.Errorf("the metrics have the lint problems %v, want none", problems)
	}
	single, _ := scrape(t, newServer(t, newFake()))
	for id := range single {
		if strings.HasPrefix(id, "ticketing_cluster_") {
			t.Errorf("a single node has %s", id)
		}
	}
}

func TestReadyNeedsALeader(t *testing.T) {
	f := &fakeCluster{status: busyCluster()}
	s := newClusterServer(t, f)
	for _, leader := range []string{"n1", ""} {
		f.status.Leader = leader
		wantCode, wantMetric := 200, 1.0
		if leader == "" {
			wantCode, wantMetric = 503, 0
		}
		if code, body, _ := request(t, s, "GET", "/readyz"); code != wantCode || (code == 503) != strings.Contains(body, "no leader") {
			t.Errorf("leader %q: %d %s", leader, code, body)
		}
		if samples, _ := scrape(t, s); samples["ticketing_ready"] != wantMetric || samples["ticketing_cluster_leader_known"] != wantMetric {
			t.Errorf("leader %q: ready %v", leader, samples["ticketing_ready"])
		}
	}
}

func TestClusterStatus(t *testing.T) {
	s := newClusterServer(t, &fakeCluster{status: busyCluster()})
	_, body, _ := request(t, s, "GET", "/status")
	var status api.Status
	if err := json.Unmarshal([]byte(body), &status); err != nil {
		t.Fatal(err)
	}
	c := status.Cluster
	if c == nil {
		t.Fatalf("/status has no cluster, want one:\n%s", body)
	}
	if c.Term != 7 {
		t.Errorf("/status: the term is %d, want 7", c.Term)
	}
	if len(c.Members) != 3 {
		t.Fatalf("/status lists %d members, want 3", len(c.Members))
	}
	if got := *c.Members[1].Match; got != 1003 {
		t.Errorf("/status: the second member's match index is %d, want 1003", got)
	}
	if len(c.Hashes) != 0 {
		t.Errorf("/status lists the state hashes %+v, want none", c.Hashes)
	}
	_, body, _ = request(t, s, "GET", "/cluster")
	var cluster replica.Status
	if err := json.Unmarshal([]byte(body), &cluster); err != nil {
		t.Fatalf("/cluster: cannot decode %q: %v", body, err)
	}
	if want := busyCluster().Counts; cluster.Counts != want {
		t.Errorf("/cluster: the counts are %+v, want %+v", cluster.Counts, want)
	}
	if len(cluster.Hashes) == 0 {
		t.Fatalf("/cluster lists no state hash, want at least one:\n%s", body)
	}
	if got, want := cluster.Hashes[0].Hash, "00000000deadbeef"; got != want {
		t.Errorf("/cluster: the first state hash is %q, want %q", got, want)
	}
	single := newServer(t, newFake())
	code, body, _ := request(t, single, "GET", "/cluster")
	if code != 404 {
		t.Errorf("/cluster of a single node: status is %d, want 404", code)
	}
	if want := "not in a cluster"; !strings.Contains(body, want) {
		t.Errorf("/cluster of a single node: body is %q, want it to contain %q", body, want)
	}
	if _, body, _ := request(t, single, "GET", "/status"); strings.Contains(body, `"cluster"`) {
		t.Errorf("a single node has a cluster: %s", body)
	}
}

// post sends a change over a real connection.
func post(t *testing.T, url, path, body string, header ...string) (int, api.Answer) {
	t.Helper()
	req, err := http.NewRequest("POST", url+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var answer api.Answer
	data, _ := io.ReadAll(resp.Body)
	if err := json.Unmarshal(data, &answer); err != nil {
		t.Errorf("POST %s: body is %q, want JSON: %v", path, data, err)
	}
	return resp.StatusCode, answer
}

func TestClusterChanges(t *testing.T) {
	f := &fakeCluster{status: busyCluster()}
	f.status.Leader, f.status.LeaderClient = "n2", "10.0.0.2:5225"
	s := newClusterServer(t, f)
	var log bytes.Buffer
	s.log = slog.New(slog.NewTextHandler(&log, nil))
	url, _ := listen(t, s)
	for _, c := range []struct{ path, body, want string }{
		{"/cluster/add", `{"name":"n4","peer":"10.0.0.4:5290","client":"10.0.0.4:5225"}`, "add n4 10.0.0.4:5290 10.0.0.4:5225"},
		{"/cluster/remove", `{"name":"n2"}`, "remove n2"},
		{"/cluster/transfer", `{}`, "transfer "},
	} {
		code, answer := post(t, url, c.path, c.body)
		if code != 200 {
			t.Fatalf("POST %s: status is %d, want 200; answer: %+v", c.path, code, answer)
		}
		if answer != (api.Answer{}) {
			t.Fatalf("POST %s: answer is %+v, want an empty one", c.path, answer)
		}
		if got := <-f.changes; got != c.want {
			t.Errorf("POST %s: the cluster was asked to %q, want %q", c.path, got, c.want)
		}
	}
	if strings.Count(log.String(), "cluster change") != 3 || strings.Contains(log.String(), "error") {
		t.Errorf("changes that succeed are logged as\n%s", &log)
	}
	for _, c := range []struct {
		err  error
		code int
		want api.Answer
	}{
		{fmt.Errorf("no such member"), 409, api.Answer{Error: "no such member"}},
		{fmt.Errorf("add: %w", replica.ErrNotLeader), 409, api.Answer{
			Error: "add: this node is not the leader", NotLeader: true, Leader: "n2", LeaderClient: "10.0.0.2:5225"}},
		{fmt.Errorf("waiting: %w", context.DeadlineExceeded), 504, api.Answer{
			Error: "the change may have been made, or may still be made: look at the status", Unknown: true}},
	} {
		f.err = c.err
		code, answer := post(t, url, "/cluster/remove", `{"name":"n2"}`)
		if code != c.code {
			t.Errorf("a removal that fails with %q: status is %d, want %d", c.err, code, c.code)
		}
		if answer != c.want {
			t.Errorf("a removal that fails with %q: answer is %+v, want %+v", c.err, answer, c.want)
		}
		if want := fmt.Sprintf("error=%q", c.err); !strings.Contains(log.String(), want) {
			t.Errorf("the log does not have %s:\n%s", want, &log)
		}
		<-f.changes
	}
}

// A web page, a proxy and any request but a POST of JSON cannot change a cluster.
func TestClusterChangesThatAreRefused(t *testing.T) {
	f := &fakeCluster{status: busyCluster(), err: errors.New("must not be asked")}
	url, _ := listen(t, newClusterServer(t, f))
	good := `{"name":"n2"}`
	for name, c := range map[string]struct {
		body   string
		header []string
		code   int
	}{
		"a form":              {good, []string{"Content-Type", "application/x-www-form-urlencoded"}, 415},
		"a page":              {good, []string{"Origin", "http://example.org"}, 403},
		"a page by another":   {good, []string{"Sec-Fetch-Site", "same-origin"}, 403},
		"a proxy":             {good, []string{"X-Forwarded-For", "10.0.0.9"}, 403},
		"another proxy":       {good, []string{"Forwarded", "for=10.0.0.9"}, 403},
		"a proxy's signature": {good, []string{"Via", "1.1 proxy"}, 403},
		"no JSON":             {"name=n2", nil, 400},
		"another field":       {`{"name":"n2","force":true}`, nil, 400},
		"no end":              {`{"name":"` + strings.Repeat("n", maxChangeBytes) + `"}`, nil, 400},
		"nothing":             {"", nil, 400},
	} {
		code, answer := post(t, url, "/cluster/remove", c.body, c.header...)
		if code != c.code {
			t.Errorf("%s: status is %d, want %d; answer: %+v", name, code, c.code, answer)
		}
		if answer.Error == "" {
			t.Errorf("%s: the answer's error is empty, want the reason for the refusal", name)
		}
	}
	for _, method := range []string{"GET", "PUT", "DELETE"} {
		req, _ := http.NewRequest(method, url+"/cluster/remove", strings.NewReader(good))
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != 405 {
			t.Errorf("%s /cluster/remove: status is %d, want 405", method, resp.StatusCode)
		}
	}
	single, _ := listen(t, newServer(t, newFake()))
	code, answer := post(t, single, "/cluster/remove", good)
	if code != 404 {
		t.Errorf("a removal at a single node: status is %d, want 404", code)
	}
	if want := "not in a cluster"; !strings.Contains(answer.Error, want) {
		t.Errorf("a removal at a single node: the error is %q, want it to contain %q", answer.Error, want)
	}
	select {
	case change := <-f.changes:
		t.Errorf("the cluster was asked for the change %q, want none after refused requests", change)
	default:
	}
}

// A body at the limit is read, and one byte more is refused by name.
func TestTheLargestChange(t *testing.T) {
	for _, c := range []struct {
		size int
		err  string
	}{{maxChangeBytes, "<nil>"}, {maxChangeBytes + 1, "the body has more than 4096 bytes"}} {
		change := `{"name": "n4"}`
		body := strings.Repeat(" ", c.size-len(change)) + change
		var got api.ClusterChange
		err := readChange(&http.Request{Body: io.NopCloser(strings.NewReader(body))}, &got)
		if fmt.Sprint(err) != c.err || err == nil && got.Name != "n4" {
			t.Errorf("%d bytes: %+v, %v; want %s", c.size, got, err, c.err)
		}
	}
}

// A connection from another machine changes nothing, whatever the endpoint
// listens on.
func TestChangesComeFromThisMachine(t *testing.T) {
	for _, c := range []struct {
		remote, local string
		may           bool
	}{
		{"127.0.0.1:5000", "127.0.0.1:5280", true},
		{"127.0.1.3:5000", "127.0.1.1:5280", true},
		{"[::1]:5000", "[::1]:5280", true},
		{"[::ffff:127.0.0.1]:5000", "[::ffff:127.0.0.1]:5280", true},
		{"10.0.0.1:5000", "10.0.0.1:5280", true},
		{"[::ffff:10.0.0.1]:5000", "10.0.0.1:5280", true},
		{"10.0.0.2:5000", "10.0.0.1:5280", false},
		{"10.0.0.2:5000", "", false},
		{"10.0.0.2:5000", "nonsense", false},
		{"@", "127.0.0.1:5280", false},
		{"", "127.0.0.1:5280", false},
	} {
		ctx := context.Background()
		if c.local != "" {
			ctx = context.WithValue(ctx, http.LocalAddrContextKey, net.Addr(textAddr(c.local)))
		}
		r, err := http.NewRequestWithContext(ctx, "POST", "/cluster/remove", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.RemoteAddr = c.remote
		r.Header.Set("Content-Type", "application/json")
		if code, why := new(Server).refuseTokenlessChange(r); (code == 0) != c.may {
			t.Errorf("from %s at %s: %d %s", c.remote, c.local, code, why)
		}
	}
}

type textAddr string

func (a textAddr) Network() string { return "tcp" }
func (a textAddr) String() string  { return string(a) }

func TestPageOfAClusterInABrowser(t *testing.T) {
	f := &fakeCluster{status: busyCluster()}
	f.status.Members[1].Active = new(false)
	f.status = withReports(f.status)
	f.status.Members[0].Vitals.Closed = []string{"waiters"}
	url, _ := listen(t, newClusterServer(t, f))
	dom := browse(t, url, "--dump-dom")
	for what, pattern := range map[string]string{
		"the section":  `<section id="cluster" class="wide" aria-labelledby="cluster-title">`,
		"the node":     `ticketing · this is n1`,
		"the leader":   `<td class="key">n1</td><td data-label="">leader</td><td class="ill" data-label="">confirms nothing</td>`,
		"its disk":     `data-label="disk write">0.7 ms</td><td class="number" data-label="disk free">7.5 GB \(75 %\)</td>`,
		"a follower":   `<td class="key">n2</td><td data-label="">unknown</td><td class="ill" data-label="">unreachable, silent for 1 min 1 s</td><td class="number" data-label="entries behind">–</td>`,
		"a learner":    `<td class="key">n3</td><td data-label="">learner</td><td class="ill" data-label="">unreachable</td>`,
		"the next one": `<p id="transfer" class="tools" hidden="">`,
		"that it goes": `class="state refusing" role="status">limit reached<`,
	} {
		if !regexp.MustCompile(`(?s)` + pattern).MatchString(dom) {
			t.Errorf("the page does not show %s: no %s", what, pattern)
		}
	}
	if t.Failed() {
		t.Log(dom)
	}
}

// A node without a leader says so, and what is missing.
func TestPageWithoutALeaderInABrowser(t *testing.T) {
	f := &fakeCluster{status: busyCluster()}
	f.status.Leader, f.status.Serving = "", false
	f.status.Members[1].Active = nil
	f.status = withReports(f.status)
	url, _ := listen(t, newClusterServer(t, f))
	dom := browse(t, url, "--dump-dom")
	for _, want := range []string{
		`class="state leaderless" role="status">no leader<`, `<title>ticketing – no leader – Ticketing</title>`,
		`class="level-critical">CRITICAL: n1 reaches no other member`, `a quorum needs 2 of 2 voters, and only 1 can be reached`,
	} {
		if !strings.Contains(dom, want) {
			t.Errorf("the page lacks %s", want)
		}
	}
	if t.Failed() {
		t.Log(dom)
	}
}
