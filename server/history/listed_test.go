package history

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/config/keygroup"
	"ticketing.example/internal/config/quota"
	"ticketing.example/shard"
)

var (
	shortHold = shard.Note{Short: true, Held: time.Millisecond, Name: "host-1"}
	longHold  = shard.Note{Held: time.Second}
	timeout   = shard.Note{Ending: shard.ByTimeout, Waited: time.Second}
)

func newListingRecorder() *Recorder {
	r := newRecorder(1)
	r.cfg.Groups = keygroup.NewTable(keygroup.Group{Prefix: "job"}, keygroup.Group{Prefix: "idle*", Wildcard: true})
	return r
}

// flood evicts all earlier events from the store.
func (r *Recorder) flood(seconds int) {
	for i := range maxEvents {
		r.note(seconds, fmt.Sprint("job/", i), longHold)
	}
}

func (r *Recorder) check(t *testing.T, q Query, matching, since int) {
	t.Helper()
	if got := r.Events(q); got.Matching != matching || !got.Coverage[0].Since.Equal(at(since)) {
		t.Errorf("%+v: %+v, want %d since %v", q, got, matching, at(since))
	}
}

func TestListedKeyOutlastsOtherKeys(t *testing.T) {
	r, job := newListingRecorder(), Query{Key: "job"}
	for i := 1; i <= 25; i++ {
		r.note(i, "job other", longHold)
		r.note(100+i, "job", timeout)
	}
	r.check(t, job, 50, 0)
	r.flood(200)
	r.check(t, job, 40, 105)
	r.check(t, Query{Key: "job", Until: at(50)}, 20, 105)
	r.check(t, Query{Key: "job", Holder: "nobody"}, 0, 105)
	r.check(t, Query{Key: "idle"}, 0, 0)
	r.check(t, Query{Key: "other"}, 0, 125)
	r.check(t, Query{}, maxEvents+40, 125)

	r.note(201, "job", cancelledWait)
	r.check(t, job, 41, 105)
	r.flood(300)
	r.check(t, job, 40, 201)
}

func TestShortHoldsEvictNoOtherEvents(t *testing.T) {
	r := newListingRecorder()
	r.SetQuotas((*quota.Table)(nil).With(map[string]quota.Limits{"a/": {}, "b/": {}}))
	for i := range maxEvents {
		r.note(1, fmt.Sprint("a/", i), longHold)
		r.note(1, fmt.Sprint("b/", i), longHold)
	}
	for i := 1; i <= 30; i++ {
		r.note(10+i, "job", shortHold)
	}
	r.check(t, Query{Key: "job"}, 20, 20)
	r.check(t, Query{Prefix: "a/"}, maxEvents/2, 1)
	r.check(t, Query{Prefix: "b/"}, maxEvents/2, 1)
}

func TestShortTermsEvictNoOtherEvents(t *testing.T) {
	r := newRecorder(1)
	r.cfg.Groups = keygroup.NewTable(keygroup.Group{Prefix: "shard/", Leader: true})
	shortFailure := shortHold
	shortFailure.Unfinished = true
	r.note(1, "other", longHold)
	r.note(1, "job", shortFailure)
	for i := range maxEvents {
		r.note(2, fmt.Sprint("shard/", i), shortHold)
	}
	r.check(t, Query{Key: "other"}, 1, 2)
	r.check(t, Query{Key: "job"}, 1, 2)
	r.check(t, Query{Prefix: "shard/"}, maxShortTerms, 2)
}

func TestShortHoldIsLoggedLikeAnyRelease(t *testing.T) {
	var log strings.Builder
	r := newListingRecorder()
	r.cfg.Log = &log
	r.note(1, "job", shortHold)
	want := `{"time":"2026-01-31T03:00:01Z","key":"job","name":"host-1","ended":"released","waited_seconds":0,"held_seconds":0.001,"granted":"2026-01-31T03:00:00.999Z"}` + "\n"
	if log.String() != want {
		t.Errorf("logged %s", &log)
	}
}

// A listed key's events appear once and in order, and its coverage begins at the newest that is missing.
func TestCoverageOfAListedKeyIsExact(t *testing.T) {
	for seed := range uint64(8) {
		random := rand.New(rand.NewPCG(seed, 0))
		kinds := []shard.Note{longHold, timeout, shortHold, cancelledWait}[:1+seed%4]
		r, last := newListingRecorder(), 0
		for range 4 {
			for range []int{5, 60, 2 * maxPerSeries}[random.IntN(3)] {
				last++
				r.note(last, "job", kinds[random.IntN(len(kinds))])
			}
			if random.IntN(3) == 0 {
				r.flood(last)
			}
			got := r.Events(Query{Key: "job", Limit: last})
			var seconds []int
			for _, e := range got.Events {
				seconds = append(seconds, int(e.Time.Sub(start).Seconds()))
			}
			missing := last
			for _, second := range seconds {
				if second == missing {
					missing--
				}
			}
			if !got.Coverage[0].Since.Equal(at(missing)) || len(slices.Compact(seconds)) != got.Matching {
				t.Fatalf("seed %d: %+v, but the newest missing event is at %v: %v", seed, got.Coverage, at(missing), seconds)
			}
		}
	}
}

func TestAFloodOfShortRunsSparesListedKeys(t *testing.T) {
	r := newListingRecorder()
	shortRun := func(key string) shard.Note {
		return shard.Note{Keys: []byte(key), Name: "host-1", Short: true, Unfinished: true}
	}
	for range 2 * ringItems {
		r.Observe(0, at(1), shortRun("unlisted"))
	}
	r.Observe(0, at(2), shortRun("job"))
	if got := r.Runs([]string{"job"})[0]; got.Latest == nil || !got.Since.Equal(start) {
		t.Errorf("the runs are %+v, want a latest one, and none missing since %v", got, start)
	}
}

// A program can take a job's key in a tight loop, and fail or keep it for 0 s each time.
func TestAFloodOfOneListedKeySparesTheVerdicts(t *testing.T) {
	unfinished, kept := shard.Note{Short: true, Unfinished: true}, shard.Note{Short: true, Kept: true, Ending: shard.ByKeep}
	for name, c := range map[string]struct {
		flood          shard.Note
		after          []shard.Note
		wantUnfinished bool
		wantGap        bool
	}{
		"failures":                  {flood: unfinished, wantUnfinished: true},
		"successes":                 {flood: kept},
		"failures, then a success":  {flood: unfinished, after: []shard.Note{kept}},
		"successes, then a failure": {flood: kept, after: []shard.Note{unfinished}, wantUnfinished: true},
		"the last run is dropped":   {flood: kept, after: []shard.Note{unfinished, kept}, wantUnfinished: true, wantGap: true},
	} {
		r := newListingRecorder()
		var now time.Time
		observe := func(keys string, n shard.Note) {
			n.Keys, now = []byte(keys), now.Add(time.Microsecond)
			r.Observe(0, now, n)
		}
		for burst := range 2 {
			now = at(1 + burst)
			for range 2 * ringItems {
				observe("job", c.flood)
			}
			for _, n := range c.after {
				observe("job", n)
			}
			observe("idle", unfinished)
			runs := r.Runs([]string{"job", "idle"})
			if other := runs[1]; other.Latest == nil || !other.Latest.Time.Equal(now) || !other.Since.Equal(start) {
				t.Fatalf("%s: the other job has %+v, want its run of %v, and none missing since %v", name, other, now, start)
			}
			job := runs[0]
			if got := job.Latest.Unfinished; got != c.wantUnfinished {
				t.Errorf("%s: the latest run is unfinished: %t, want %t", name, got, c.wantUnfinished)
			}
			if got := job.MayLackRunAfter(job.Latest); got != c.wantGap {
				t.Errorf("%s: a later run may be missing: %t, want %t", name, got, c.wantGap)
			}
		}
	}
}
