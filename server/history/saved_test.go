package history

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/config/keygroup"
	"ticketing.example/internal/test/need"
	"ticketing.example/shard"
)

var (
	keptRun       = shard.Note{Name: "web-1", Held: time.Second, Kept: true, Ending: shard.ByKeep}
	unfinishedRun = shard.Note{Name: "web-2", Held: time.Second, Unfinished: true}
	begunKeep     = shard.Note{Name: "web-1", Held: time.Second, Kept: true, Short: true, Ending: shard.KeepBegun}
)

// restarted returns the recorder of the next process, which starts at the given second.
func (r *Recorder) restarted(t *testing.T, seconds int) *Recorder {
	t.Helper()
	next := New(r.cfg, at(seconds))
	need.Require(t, next.LoadRuns(r.MarshalRuns()))
	return next
}

func (r *Recorder) wantLatestRun(t *testing.T, name string, since int) {
	t.Helper()
	runs := r.Runs([]string{"job"})[0]
	var got string
	if runs.Latest != nil {
		got = runs.Latest.Name
	}
	if got != name {
		t.Errorf("the latest run is that of %q, want %q", got, name)
	}
	if !runs.Since.Equal(at(since)) {
		t.Errorf("the runs are complete since %v, want %v", runs.Since, at(since))
	}
}

func TestFormat1Opens(t *testing.T) {
	fixture, err := os.ReadFile("testdata/history-1.json")
	need.Require(t, err)
	r := newListingRecorder()
	need.Require(t, r.LoadRuns(fixture))
	if got := r.MarshalRuns(); !bytes.Equal(got, fixture) {
		t.Errorf("the loaded runs are\n%s\nwant\n%s", got, fixture)
	}
	r.wantLatestRun(t, "web-2", int(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Sub(start).Seconds()))
}

func TestRunsOutlastRestarts(t *testing.T) {
	r := newListingRecorder()
	r.note(10, "job", keptRun)
	r.note(20, "job other", unfinishedRun)
	r.note(30, "job", longHold)
	r = r.restarted(t, 100).restarted(t, 200)
	r.wantLatestRun(t, "web-2", 0)
	r.check(t, Query{}, 2, 200)
	r.check(t, Query{Key: "job", Holder: "web-1"}, 1, 200)
	r.check(t, Query{Since: at(21)}, 0, 200)
	r.check(t, Query{Until: at(18)}, 1, 200)
	kept, unfinished := r.SavedGrants("job")
	if !kept.Equal(at(9)) || !unfinished.Equal(at(19)) {
		t.Errorf("the saved grants are at %v and %v, want %v and %v", kept, unfinished, at(9), at(19))
	}

	r.note(210, "job", keptRun)
	r.wantLatestRun(t, "web-1", 0)
	rows := r.Events(Query{Limit: 2}).Events
	if len(rows) != 2 || !rows[0].Time.Equal(at(210)) || !rows[1].Time.Equal(at(20)) {
		t.Errorf("the two newest rows are %+v, want those of the seconds 210 and 20", rows)
	}
	r.restarted(t, 300).wantLatestRun(t, "web-1", 0)
}

func TestOnlyARunChangesWhatIsSaved(t *testing.T) {
	r := newListingRecorder()
	before := r.MarshalRuns()
	r.note(1, "job", longHold)
	r.note(2, "job", timeout)
	r.note(3, "job/1", unfinishedRun)
	if got := r.MarshalRuns(); !bytes.Equal(got, before) {
		t.Errorf("the saved runs are %s, want %s", got, before)
	}
}

func TestADroppedRunIsStillMissingAfterARestart(t *testing.T) {
	r := newListingRecorder()
	r.note(10, "job", unfinishedRun)
	for r.Dropped() == 0 {
		r.Observe(0, at(20), shard.Note{Keys: []byte("other")})
	}
	r.note(30, "job", keptRun)
	if runs := r.restarted(t, 100).Runs([]string{"job"})[0]; !runs.MayLackRunAfter(runs.Latest) {
		t.Errorf("the runs are %+v, want a gap after the latest", runs)
	}
}

func TestAKeepIsSavedWhenItBegins(t *testing.T) {
	var log strings.Builder
	r := newListingRecorder()
	r.note(10, "job", unfinishedRun)
	r.cfg.Log = &log
	r.note(20, "job", shard.Note{Name: "web-1", Waited: time.Second, Kept: true, Short: true, Ending: shard.KeepBegun})
	if log.Len() != 0 {
		t.Errorf("the log has %q, want no line before the end of the keep", &log)
	}
	if top := r.Top(at(20), Query{Limit: 1}).Keys; len(top) != 0 {
		t.Errorf("the top keys are %+v, want none before the end of the keep", top)
	}
	r.check(t, Query{}, 1, 0)
	r = r.restarted(t, 100)
	r.wantLatestRun(t, "web-1", 0)
}

// The restored hold gives a begun keep its row, but a crash may have lost that hold.
func TestASavedFailureHasNoRowIfTheLaterSuccessHasNone(t *testing.T) {
	r := newListingRecorder()
	r.note(10, "job", unfinishedRun)
	r.note(20, "job", begunKeep)
	r = r.restarted(t, 100)
	r.check(t, Query{}, 0, 100)

	r.note(110, "job", unfinishedRun)
	r.restarted(t, 200).check(t, Query{}, 1, 200)
}

func TestAClockThatIsSetBackDuringAKeepHidesNoRun(t *testing.T) {
	r := newListingRecorder()
	r.note(1000, "job", begunKeep)
	r.note(20, "job", keptRun)
	r.note(30, "job", unfinishedRun)
	r.wantLatestRun(t, "web-2", 0)
	r.restarted(t, 2000).check(t, Query{}, 2, 2000)
}

func TestTheBeginOfAKeepIsNoDroppedEvent(t *testing.T) {
	r := newListingRecorder()
	r.note(10, "job", unfinishedRun)
	for range r.rings[0].items {
		r.Observe(0, at(20), shard.Note{Keys: []byte("other")})
	}
	before := r.Dropped()
	note := begunKeep
	note.Keys = []byte("job")
	r.Observe(0, at(30), note) // the ring is full
	r.Observe(0, at(40), note) // it has had its turn
	if got := r.Dropped() - before; got != 0 {
		t.Errorf("%d events count as dropped, want 0", got)
	}
	if runs := r.Runs([]string{"job"})[0]; !runs.MayLackRunAfter(runs.Latest) {
		t.Errorf("the runs are %+v, want a gap after the latest", runs)
	}
}

func TestOnlyAnInheritedPlainLockLeavesAGap(t *testing.T) {
	for name, c := range map[string]struct {
		note    shard.Note
		wantGap bool
	}{
		"a plain lock":     {shard.Note{Inherited: true}, true},
		"a permit":         {shard.Note{Inherited: true, Limit: 2}, false},
		"a canceled grant": {shard.Note{Inherited: true, Ending: shard.ByCancel}, false},
	} {
		r := newListingRecorder()
		r.note(10, "job", keptRun)
		r.note(20, "job", c.note)
		runs := r.Runs([]string{"job"})[0]
		if got := runs.MayLackRunAfter(runs.Latest); got != c.wantGap {
			t.Errorf("%s: a later run may be missing: %t, want %t", name, got, c.wantGap)
		}
	}
}

func TestAGapFromTheFutureIsIgnored(t *testing.T) {
	for _, gap := range []string{"kept_gap", "unfinished_gap"} {
		r := newListingRecorder()
		need.Require(t, r.LoadRuns([]byte(`{"format":1,"keys":{"job":{"`+gap+`":"2999-01-01T00:00:00Z"}}}`)))
		if runs := r.Runs([]string{"job"})[0]; !runs.KeptGap.IsZero() || !runs.UnfinishedGap.IsZero() {
			t.Errorf("%s: the runs are %+v, want no gap", gap, runs)
		}
	}
}

func TestRunsFromTheFutureAreIgnored(t *testing.T) {
	r := newListingRecorder()
	r.note(100, "job", keptRun)
	r.restarted(t, 100).wantLatestRun(t, "web-1", 0)

	r = r.restarted(t, 99)
	r.wantLatestRun(t, "", 99)
	r.restarted(t, 50).wantLatestRun(t, "", 50) // only the start of the coverage lies ahead
}

func TestRunsOfAKeyThatIsNoLongerListedAreIgnored(t *testing.T) {
	r := newListingRecorder()
	r.note(10, "job", unfinishedRun)
	next := newRecorder(1)
	next.started = at(100)
	next.cfg.Groups = keygroup.NewTable(keygroup.Group{Prefix: "jo"})
	need.Require(t, next.LoadRuns(r.MarshalRuns()))
	next.check(t, Query{}, 0, 100)
}

func TestBadSavedRunsAreRefused(t *testing.T) {
	for data, want := range map[string]string{
		"":                       "unexpected end",
		"\x00\x00":               "invalid character",
		`{"format":2,"keys":{}}`: "its format is 2",
	} {
		if err := newListingRecorder().LoadRuns([]byte(data)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("loading %q fails with %v, want %q", data, err, want)
		}
	}
}
