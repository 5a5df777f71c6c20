package history

import (
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unsafe"

	"ticketing.example/internal/api"
	"ticketing.example/internal/config/keygroup"
	"ticketing.example/internal/config/quota"
	"ticketing.example/shard"
)

var start = time.Date(2026, 1, 31, 3, 0, 0, 0, time.UTC)

func at(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }

func newRecorder(loops int) *Recorder {
	return New(Config{Loops: loops, Address: func(uint32) string { return "address" }}, start)
}

func (r *Recorder) note(seconds int, keys string, n shard.Note) {
	n.Keys = []byte(keys)
	r.Observe(0, at(seconds), n)
	r.collectLocked()
}

func TestEvictionAndCoverage(t *testing.T) {
	r := newRecorder(1)
	check := func(key string, matching, since int) {
		t.Helper()
		if got := r.Events(Query{Key: key}); got.Matching != matching || !got.Coverage[0].Since.Equal(at(since)) {
			t.Errorf("%q: %+v, want %d since %v", key, got, matching, at(since))
		}
	}
	r.note(1, "hot quiet", shard.Note{})
	for i := range 2 * maxEvents {
		r.note(1+i, "hot", shard.Note{Ending: shard.ByTimeout})
	}
	check("quiet", 1, 0)
	check("hot", 1+maxPerSeries, 2*maxEvents-maxPerSeries)
	for i := range maxEvents {
		r.note(3*maxEvents, fmt.Sprint(i), shard.Note{})
	}
	check("quiet", 0, 2*maxEvents)
	check("", maxEvents, 2*maxEvents)
}

func TestOnePrefixCannotPushAnotherOut(t *testing.T) {
	r := newRecorder(1)
	r.SetQuotas((*quota.Table)(nil).With(map[string]quota.Limits{"loud/": {}, "quiet/": {}}))
	for burst := range 5 {
		for i := range 2 * ringItems {
			r.Observe(0, at(60*burst), shard.Note{Keys: fmt.Append(nil, "loud/", i), Waited: time.Minute})
		}
		r.note(60*burst, "quiet/k", shard.Note{Waited: time.Second, Name: "cron"})
	}
	quiet := r.Events(Query{Prefix: "quiet/"})
	if quiet.Matching != 5 {
		t.Errorf("the prefix quiet/ has %d events, want 5", quiet.Matching)
	}
	if got := quiet.Coverage[0].Since; !got.Equal(start) {
		t.Errorf("the events of quiet/ are complete since %v, want %v", got, start)
	}
	if got := r.Events(Query{}).Matching; got != maxEvents {
		t.Errorf("all prefixes together have %d events, want %d", got, maxEvents)
	}
	want := []api.TopKey{{Key: "quiet/k", WaitedSeconds: 5}}
	for _, q := range []Query{{Prefix: "quiet/", Limit: 9}, {Holder: "cro", Limit: 9}} {
		if got := r.Top(at(300), q).Keys; !slices.Equal(got, want) {
			t.Errorf("the top keys for the query %+v are %+v, want %+v", q, got, want)
		}
	}
}

func TestPeriodOverlapsWaitOrHold(t *testing.T) {
	r := newRecorder(1)
	const waitBegan, holdEnded = 60, 100 // seconds; between them lie the wait and the hold
	r.note(holdEnded, "k", shard.Note{Waited: 10 * time.Second, Held: 30 * time.Second})
	for second, want := range map[int]int{waitBegan - 1: 0, waitBegan: 1, holdEnded: 1, holdEnded + 1: 0} {
		if got := r.Events(Query{Since: at(second), Until: at(second)}).Matching; got != want {
			t.Errorf("%d events overlap second %d, want %d", got, second, want)
		}
	}
}

func TestTop(t *testing.T) {
	r := newRecorder(1)
	r.note(0, "old", shard.Note{Waited: time.Hour})
	r.note(100, "a", shard.Note{Waited: time.Second / 2, Held: time.Minute})
	r.note(100, "a", shard.Note{Waited: 2 * time.Second, Ending: shard.ShortWaits})
	r.note(200, "b", shard.Note{Waited: 3 * time.Second, Ending: shard.ByTimeout})
	for i := range 2 * topRows {
		r.note(200, fmt.Sprint(i), shard.Note{Waited: time.Second})
	}
	r.note(300, "b", shard.Note{Waited: time.Second})
	want := []api.TopKey{{Key: "b", WaitedSeconds: 4, Timeouts: 1}, {Key: "a", WaitedSeconds: 2}}
	// Top reaches back an hour from the start of the current minute, so it leaves out "old".
	const hour, coveredSince = 3600, 60 // seconds
	top := r.Top(at(coveredSince+hour+10), Query{Limit: 2})
	if !slices.Equal(top.Keys, want) {
		t.Errorf("the top keys are %+v, want %+v", top.Keys, want)
	}
	if got, want := top.Coverage[0].Since, at(coveredSince); !got.Equal(want) {
		t.Errorf("the top keys cover the time since %v, want %v", got, want)
	}
	if got := r.Events(Query{Key: "a"}).Matching; got != 1 {
		t.Errorf(`the key "a" has %d events, want 1: its hold, but not its short waits`, got)
	}
}

func TestFullRingDropsWithoutAllocating(t *testing.T) {
	r, n := newRecorder(1), shard.Note{Keys: []byte("a b"), Name: "name"}
	if allocs := testing.AllocsPerRun(ringItems/2-1, func() { r.Observe(0, start, n) }); allocs != 0 || r.Dropped() != 0 {
		t.Errorf("%v allocations, %d dropped", allocs, r.Dropped())
	}
	if r.Observe(0, start, n); r.Dropped() != 2 {
		t.Errorf("%d dropped", r.Dropped())
	}
}

func TestEveryEventIsRecordedOrCounted(t *testing.T) {
	r := newRecorder(256)
	var loops sync.WaitGroup
	for loop := range 4 {
		loops.Go(func() {
			for i := range 250 {
				name := fmt.Sprint(loop, "/", i)
				if r.Observe(loop, start, shard.Note{Keys: []byte(name), Name: name}); i%50 == 0 {
					r.Top(start, Query{Limit: 1})
				}
			}
		})
	}
	loops.Wait()
	got := r.Events(Query{Limit: 1000})
	if dropped := int(r.Dropped()); got.Matching+dropped != 1000 {
		t.Errorf("%d events are recorded and %d dropped, want 1000 in all", got.Matching, dropped)
	}
	for _, e := range got.Events {
		if e.Name != e.Key {
			t.Fatalf("the event of key %q has the name %q, want the same as its key", e.Key, e.Name)
		}
	}
}

// BenchmarkFull reports the live memory with every limit reached by the longest keys and names.
func BenchmarkFull(b *testing.B) {
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc) / 1e6
	}
	for b.Loop() {
		before, r := heap(), newRecorder(1)
		var groups []keygroup.Group
		for i := range keygroup.MaxGroups {
			groups = append(groups, keygroup.Group{Prefix: fmt.Sprintf("j%0127d", i)})
		}
		r.cfg.Groups = keygroup.NewTable(groups...)
		for _, g := range groups {
			for range 2 * maxPerListedKey {
				r.note(0, g.Prefix, shard.Note{Name: strings.Repeat("n", 128)})
				r.note(0, g.Prefix, shard.Note{Name: strings.Repeat("n", 128), Ending: shard.ByTimeout})
			}
		}
		for i := range 200_000 {
			r.note(i/40, fmt.Sprintf("%0128d", i), shard.Note{Name: strings.Repeat("n", 128), Waited: time.Second})
		}
		b.ReportMetric(heap()-before, "MB")
		runtime.KeepAlive(r)
	}
}

func TestFreedKeysPassAFullRingInOrder(t *testing.T) {
	var log strings.Builder
	r := newRecorder(64)
	r.cfg.Log = &log
	var want []string
	for i := range 3 * len(r.rings[0].items) {
		if r.Observe(0, start, shard.Note{Keys: []byte("k"), Ending: shard.ByExpiry}); i < len(r.rings[0].items) {
			want = append(want, "expired")
		}
		r.Observe(0, start, shard.Note{Keys: []byte("a b"), Ending: shard.ByOperator})
		want = append(want, "freed", "freed")
	}
	r.Flush(t.Context())
	if got := regexp.MustCompile("expired|freed").FindAllString(log.String(), -1); !slices.Equal(got, want) {
		t.Errorf("logged %v, want %v", got, want)
	}
}

// stepped moves the wall-clock reading of t, but not the monotonic one. Package time has no way to do that.
func stepped(t time.Time, by time.Duration) time.Time {
	*(*int64)(unsafe.Pointer(&t)) += int64(by/time.Second) << 30
	return t
}

func TestASkipIsAWaitButNoTimeout(t *testing.T) {
	r := newRecorder(1)
	r.note(1, "job", shard.Note{Ending: shard.ByTimeout, Waited: 30 * time.Second, Skipped: true})
	r.note(2, "job", shard.Note{Ending: shard.ByTimeout, Waited: time.Second})
	want := []api.TopKey{{Key: "job", WaitedSeconds: 31, Timeouts: 1}}
	if got := r.Top(at(3), Query{Limit: 10}).Keys; !slices.Equal(got, want) {
		t.Errorf("the top keys are %+v, want %+v", got, want)
	}
}

func TestTopCoversAnHourAcrossAStepOfTheClock(t *testing.T) {
	for _, step := range []time.Duration{3 * time.Hour, -3 * time.Hour} {
		begun := time.Now()
		after := func(d time.Duration) time.Time { return stepped(begun.Add(d), step) }
		if after(0).Sub(begun) != 0 || after(0).Round(0).Sub(begun) != step {
			t.Fatal("the layout of time.Time has changed")
		}
		r := New(Config{Loops: 1}, begun)
		r.Observe(0, begun, shard.Note{Keys: []byte("before"), Name: "job", Waited: time.Second})
		r.Observe(0, after(30*time.Minute), shard.Note{Keys: []byte("after"), Name: "job", Waited: time.Second})
		for elapsed, keys := range map[time.Duration]int{59 * time.Minute: 2, 62 * time.Minute: 1, 92 * time.Minute: 0} {
			for _, holder := range []string{"", "job"} {
				if top := r.Top(after(elapsed), Query{Holder: holder, Limit: 10}); len(top.Keys) != keys {
					t.Errorf("step %v, after %v, holder %q: %+v", step, elapsed, holder, top.Keys)
				}
			}
		}
	}
}

var cancelledWait = shard.Note{Ending: shard.WaitCancelled, Waited: 2 * time.Second, Name: "job"}

func TestCancelledWaitIsNeitherGrantNorTimeout(t *testing.T) {
	r := newRecorder(1)
	r.note(10, "k", cancelledWait)
	r.note(10, "k", cancelledWait)
	want := api.Event{Time: at(10), Key: "k", Name: "job", Ended: "canceled", WaitedSeconds: 2}
	if got := r.Events(Query{Limit: 9}).Events; !slices.Equal(got, []api.Event{want, want}) {
		t.Errorf("events: %+v", got)
	}
	if got := r.Top(at(10), Query{Limit: 9}).Keys; !slices.Equal(got, []api.TopKey{{Key: "k", WaitedSeconds: 4, Canceled: 2}}) {
		t.Errorf("top: %+v", got)
	}
}

func TestCancelledWaitsDisplaceNoOtherEventOfTheirKey(t *testing.T) {
	r := newRecorder(1)
	r.note(1, "k", shard.Note{Name: "other"})
	r.note(1, "k", shard.Note{Name: "other", Ending: shard.ByTimeout})
	burst := cancelledWait
	burst.Keys = []byte("k")
	for range 2 * ringItems {
		r.Observe(0, at(2), burst)
	}
	r.note(2, "k", shard.Note{Name: "other"})
	if got := r.Events(Query{Holder: "other"}).Matching; got != 3 || r.Dropped() != 0 {
		t.Errorf("%d of 3 events are left, and %d were dropped", got, r.Dropped())
	}
}

func TestStandbysAreNotContended(t *testing.T) {
	r := newRecorder(1)
	r.cfg.Groups = keygroup.NewTable(keygroup.Group{Prefix: "partition-", Leader: true})
	r.note(1, "order partition-1", shard.Note{Ending: shard.ByTimeout, Waited: time.Minute})
	if got := r.Top(at(1), Query{Limit: 9}).Keys; len(got) != 1 || got[0].Key != "order" {
		t.Errorf("top: %+v", got)
	}
}

func TestASkipIsNoFailedWait(t *testing.T) {
	r := newRecorder(1)
	r.note(1, "job", shard.Note{Ending: shard.ByTimeout, Waited: time.Second, Skipped: true})
	r.note(2, "job", timeout)
	if got := r.Failures(start)["job"].Timeouts.Count; got != 1 {
		t.Errorf("%d waits have failed, want 1", got)
	}
}
