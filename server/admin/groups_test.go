package admin

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/config/keygroup"
	"ticketing.example/internal/replica"
	"ticketing.example/loop"
)

var testGroups = keygroup.NewTable(
	keygroup.Group{Prefix: "order/", OverdueAfter: time.Minute}, keygroup.Group{Prefix: "report", OverdueAfter: time.Hour},
	keygroup.Group{Prefix: "partition-", Leader: true}, keygroup.Group{Prefix: "cart/"},
)

func newServerWithGroups(t *testing.T, locks ...loop.Lock) (*Server, *fakeSource) {
	source := newFake()
	source.locks = locks
	s, err := New(Config{Source: source, Groups: testGroups, Hosts: []string{"example.com"}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return s, source
}

// scrapeGroupGauges returns the series that come from the scan.
func scrapeGroupGauges(t *testing.T, s *Server) map[string]float64 {
	samples, _ := scrape(t, s)
	maps.DeleteFunc(samples, func(series string, _ float64) bool {
		return !strings.Contains(series, "holders{") && !strings.Contains(series, "oldest_overdue")
	})
	return samples
}

func TestScanCountsHoldersAndOverdueHolders(t *testing.T) {
	now := time.Now()
	old, set := now.Add(-time.Hour), []string{"order/set", "report"}
	s, source := newServerWithGroups(t,
		loop.Lock{Key: []byte("order/at-the-limit"), Token: 9, Granted: now.Add(-time.Minute)},
		loop.Lock{Key: []byte("order/above-it"), Token: 8, Granted: now.Add(-time.Minute - 1)},
		loop.Lock{Key: []byte("order/pool\t"), Token: 1, Granted: old, Holders: 3, Kept: true},
		loop.Lock{Key: []byte("order/pool\t"), Token: 2, Granted: old, Holders: 3, Name: "hung\u202e"},
		loop.Lock{Key: []byte("order/pool\t"), Token: 3, Granted: old, Holders: 3},
		loop.Lock{Key: []byte(set[0]), Token: 4, Granted: old, Set: set},
		loop.Lock{Key: []byte(set[1]), Token: 4, Granted: old, Set: set},
		loop.Lock{Key: []byte("order/reserved"), Granted: old, Reserved: true},
		loop.Lock{Key: []byte("order/unknown-holder")},
		loop.Lock{Key: []byte("partition-1"), Granted: old},
		loop.Lock{Key: []byte("other"), Granted: old},
	)
	source.snap = func(int) loop.Snapshot { return loop.Snapshot{Ready: true} } // nobody waits
	s.scanKeys(t.Context(), now)
	got := scrapeGroupGauges(t, s)
	maps.DeleteFunc(got, func(_ string, value float64) bool { return value == 0 })
	want := map[string]float64{
		"ticketing_group_holders{group=order/}": 6, "ticketing_group_overdue_holders{group=order/}": 4,
		`ticketing_group_oldest_overdue_seconds{group=order/,holder=hung\u202e,key=order/pool\t}`: 3600,
		"ticketing_group_holders{group=partition-}":                                               1, "ticketing_group_holders{group=(other keys)}": 1,
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v\nwant %v", got, want)
	}
	if _, body, _ := request(t, s, "GET", "http://node1.example.com/metrics"); strings.Contains(body, "order/") || !strings.Contains(body, "ticketing_ready") {
		t.Errorf("an unknown Host gets:\n%s", body)
	}
	if rows := readKeys(t, s, "/keys?overdue=true&prefix=order/pool").Keys; len(rows) != 1 || rows[0].Token != 2 || !rows[0].Overdue {
		t.Errorf("the semaphore's overdue holder: %+v", rows)
	}
	if rows := readKeys(t, s, "/keys?key=report").Keys; rows[0].Group != "order/" {
		t.Errorf("the second key of a set: %+v", rows)
	}
}

func TestScrapeSaysWhetherItHidesMetrics(t *testing.T) {
	withGroups, _ := newServerWithGroups(t)
	for _, c := range []struct {
		server     *Server
		host, want string
	}{
		{withGroups, "node1.example.com", "1"},
		{withGroups, "example.com", "0"},
		{newServer(t, newFake()), "node1.example.com", "0"},
	} {
		if _, body, _ := request(t, c.server, "GET", "http://"+c.host+"/metrics"); !strings.Contains(body, "\nticketing_metrics_hidden "+c.want+"\n") {
			t.Errorf("%s: want ticketing_metrics_hidden %s in:\n%s", c.host, c.want, body)
		}
	}
}

func TestOnlyAServingLeaderExportsGroupGauges(t *testing.T) {
	serving := loop.Snapshot{Ready: true, Epoch: 1}
	s, source := newServerWithGroups(t)
	s.cluster = &fakeCluster{status: busyCluster()}
	exports := func(atScan, atScrape loop.Snapshot) bool {
		source.snap = func(int) loop.Snapshot { return atScan }
		s.scanKeys(t.Context(), time.Now())
		source.snap = func(int) loop.Snapshot { return atScrape }
		return len(scrapeGroupGauges(t, s)) > 0
	}
	if !exports(serving, serving) {
		t.Error("a serving leader exports no gauges")
	}
	for state, other := range map[string]loop.Snapshot{
		"a follower": {Ready: true},
		"draining":   {Epoch: 1},
		"paused":     {Ready: true, Epoch: 1, PausedUntil: time.Now().Add(time.Hour)},
	} {
		if exports(serving, other) || exports(other, serving) || exports(other, other) {
			t.Errorf("a node that is or was %s exports gauges", state)
		}
	}
	if exports(serving, loop.Snapshot{Ready: true, Epoch: 2}) {
		t.Error("the gauges of an earlier leadership are exported")
	}
	source.err = replica.ErrNotLeader
	if exports(serving, serving) {
		t.Error("the gauges of a failed scan are exported")
	}
}

func TestGroupWithARuleHasNoBlockedKeys(t *testing.T) {
	now := time.Now()
	s, source := newServerWithGroups(t)
	for _, key := range []string{"order/1", "report", "partition-1", "cart/1", "other"} {
		source.locks = append(source.locks, loop.Lock{Key: []byte(key), Granted: now.Add(-time.Hour), Waiters: 1})
	}
	if got := s.findBlocked(t.Context(), now); !slices.Equal(got, []blockedKey{{"cart/1", time.Hour}, {"other", time.Hour}}) {
		t.Errorf("blocked: %v", got)
	}
}

func TestOverdueHoldsAreLoggedOnceAndAtALimitedRate(t *testing.T) {
	now := time.Now()
	s, source := newServerWithGroups(t)
	for i := range maxOverdueLines + 5 {
		source.locks = append(source.locks, loop.Lock{Key: fmt.Append(nil, "order/", i), Granted: now.Add(-time.Hour)})
	}
	source.locks = append(source.locks,
		loop.Lock{Key: []byte("report"), Name: "cron", Granted: now.Add(-2 * time.Hour)},
		loop.Lock{Key: []byte("order/later"), Granted: now.Add(-time.Minute)})
	logOfScan := func(after time.Duration) string {
		var log strings.Builder
		s.log = slog.New(slog.NewTextHandler(&log, nil))
		s.scanKeys(t.Context(), now.Add(after))
		return log.String()
	}
	log := logOfScan(0)
	if strings.Count(log, "key=order/") != maxOverdueLines || !strings.Contains(log, "key=report holder=cron held=2h") || !strings.HasSuffix(log, " holds=5\n") {
		t.Errorf("the first scan logs:\n%s", log)
	}
	if log := logOfScan(time.Minute); strings.Count(log, "\n") != 1 || !strings.Contains(log, "key=order/later") {
		t.Errorf("the second scan logs:\n%s", log)
	}
	if log := logOfScan(2 * time.Minute); log != "" {
		t.Errorf("the third scan logs:\n%s", log)
	}
}

func TestGroupCountersAreSummedOverTheLoops(t *testing.T) {
	s, source := newServerWithGroups(t)
	counted := loop.LoopSnapshot{Groups: make([]keygroup.Counters, len(testGroups.All()))}
	counted.Groups[1] = keygroup.Counters{Released: 1, Kept: 2, Lost: 3, TimedOut: 4, Cancelled: 5, FailedTryLocks: 6, WaitNanos: 7e9, HoldNanos: 8e9}
	source.snap = func(int) loop.Snapshot { return loop.Snapshot{Loops: []loop.LoopSnapshot{counted, {}, counted}} }
	samples, _ := scrape(t, s)
	for series, want := range map[string]float64{
		"holds_total{group=order/,result=released}": 2, "holds_total{group=order/,result=kept}": 4, "holds_total{group=order/,result=lost}": 6,
		"ungranted_total{group=order/,result=timeout}": 8, "ungranted_total{group=order/,result=canceled}": 10, "ungranted_total{group=order/,result=try_lock}": 12,
		"wait_seconds_total{group=order/}": 14, "hold_seconds_total{group=order/}": 16,
		"info{group=order/,rule=duration}": 1, "info{group=partition-,rule=leader}": 1, "info{group=cart/,rule=none}": 1, "info{group=(other keys),rule=none}": 0,
	} {
		if got := samples["ticketing_group_"+series]; got != want {
			t.Errorf("%s is %v, want %v", series, got, want)
		}
	}
}
