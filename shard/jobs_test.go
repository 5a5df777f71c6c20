package shard

// A shard tells a job whether it may skip its work, and knows how each run has ended. observed_test.go has the rig.

import (
	"slices"
	"testing"
	"time"

	"ticketing.example/internal/config/keygroup"
	"ticketing.example/lease"
)

// jobStory is a run of a job, and the callers that find one of its keys held.
type jobStory struct {
	*observedNode
	t      *testing.T
	runner *Attempt
	token  uint64
	held   string // the keys of the runner
	wanted string // the keys of the callers
}

// forEachKindOfJob runs a test with a job that has just begun. The key "a" is listed, and so is "b".
func forEachKindOfJob(t *testing.T, test func(j *jobStory)) {
	for _, kind := range []struct{ name, held, wanted string }{
		{"lock", "a", "a"},
		{"set", "a b c", "a b c"},
		{"later key of a set", "a b c", "c"},
		{"key that a set wants", "b", "a b"},
	} {
		t.Run(kind.name, func(t *testing.T) {
			j := &jobStory{observedNode: newObservedNode(), t: t, wanted: kind.wanted}
			j.isJob = true
			j.begin(kind.held)
			test(j)
		})
	}
}

func (j *jobStory) begin(keys string) {
	j.held = keys
	j.runner = j.acquire(keys, oneHolder, noWait)
	j.token = j.lastToken()
	j.wantOutcome("the runner", j.runner, Granted)
}

// failOver replaces the node by one that has restored the run.
func (j *jobStory) failOver(left time.Duration, isKept bool) {
	r := Restored{Lease: left}
	r.Terms.Kept = isKept
	j.restore(r)
}

func (j *jobStory) restore(r Restored) {
	r.Keys, r.Token = []byte(j.held), j.token
	j.observedNode = newObservedNode()
	j.isJob = true
	j.shards[0].budgets.Tokens.Reset(j.token)
	j.shardOf(r.Keys).Restore(j.now, &r)
	j.advance(0)
}

func (j *jobStory) extendBy(x Extension) Outcome {
	x.Attempt, x.Token, x.Level2 = *j.runner, j.token, true
	defer j.advance(0)
	return j.shardOf(x.Key).Extend(j.now, &x)
}

func (j *jobStory) renew() { j.extendBy(Extension{Seconds: observedLeaseSeconds, Renew: true}) }
func (j *jobStory) keep()  { j.extendBy(Extension{Seconds: 60, Keep: true}) }

func (j *jobStory) end(how Ending) {
	j.shardOf(j.runner.Key).Release(j.now, j.runner.Key, j.runner.Hash, j.runner.Set, j.token, how)
	j.advance(0)
}

func (j *jobStory) try() *Attempt { return j.acquire(j.wanted, oneHolder, noWait) }

func (j *jobStory) askAgain() *Attempt {
	j.isAgain = true
	defer func() { j.isAgain = false }()
	return j.acquire(j.wanted, oneHolder, time.Second)
}

// awaitTimeout lets the wait of askAgain pass.
func (j *jobStory) awaitTimeout() { j.advance(time.Second + tick) }

func (j *jobStory) wantOutcome(who string, a *Attempt, want Outcome) {
	j.t.Helper()
	wantEqual(j.t, "the outcome for "+who, j.outcomes[a.Owner], want)
}

func (j *jobStory) totals() (sum keygroup.Counters) {
	for _, s := range j.shards {
		for _, c := range s.GroupCounters() {
			sum.Add(&c)
		}
	}
	return sum
}

func (j *jobStory) wantUnfinishedRuns(want int) {
	j.t.Helper()
	notes := slices.DeleteFunc(slices.Clone(j.notes), func(n Note) bool { return !n.Unfinished })
	wantEqual(j.t, "the number of notes of unfinished runs", len(notes), want)
	wantEqual(j.t, "the counter of unfinished runs", int(j.totals().Unfinished), want)
}

// lastRuns returns the times for the runner's last listed key.
func (j *jobStory) lastRuns() LastRuns {
	group := testGroups.Index([]byte("b"))
	if j.runner.Set == nil {
		group = testGroups.Index(j.runner.Key)
	}
	return j.shardOf(j.runner.Key).LastRuns()[group]
}

func TestWhenAHolderIsInDoubt(t *testing.T) {
	for name, c := range map[string]struct {
		story func(*jobStory)
		want  Outcome
	}{
		"just granted":        {func(*jobStory) {}, TimedOut},
		"silent for 15 s":     {func(j *jobStory) { j.advance(maxSilence) }, TimedOut},
		"silent for longer":   {func(j *jobStory) { j.advance(maxSilence + 1) }, Doubted},
		"hung up":             {func(j *jobStory) { j.hasHungUp = true }, Doubted},
		"renewed":             {func(j *jobStory) { j.advance(10 * time.Second); j.renew(); j.advance(maxSilence) }, TimedOut},
		"renewed, then quiet": {func(j *jobStory) { j.renew(); j.advance(maxSilence + 1) }, Doubted},
		"renewed without gain": {func(j *jobStory) {
			j.advance(10 * time.Second)
			j.extendBy(Extension{Seconds: 1, Renew: true})
			j.advance(maxSilence)
		}, TimedOut},
		"kept":                {func(j *jobStory) { j.keep(); j.advance(2 * maxSilence); j.hasHungUp = true }, TimedOut},
		"keep above MAX_HOLD": {func(j *jobStory) { j.extendBy(Extension{Seconds: 7200, Keep: true}); j.hasHungUp = true }, TimedOut},
		"refused keep, then more work": {func(j *jobStory) {
			j.extendBy(Extension{Seconds: 7200, Keep: true})
			j.renew()
			j.hasHungUp = true
		}, Doubted},
		"5 minutes left":          {func(j *jobStory) { j.extendBy(Extension{Seconds: 300}); j.hasHungUp = true }, Doubted},
		"more left":               {func(j *jobStory) { j.extendBy(Extension{Seconds: 301}); j.hasHungUp = true }, TimedOut},
		"restored":                {func(j *jobStory) { j.failOver(time.Minute, false) }, Doubted},
		"restored, and renewed":   {func(j *jobStory) { j.failOver(time.Minute, false); j.renew() }, TimedOut},
		"restored, and hung up":   {func(j *jobStory) { j.failOver(time.Minute, false); j.renew(); j.hasHungUp = true }, Doubted},
		"restored as kept":        {func(j *jobStory) { j.failOver(time.Minute, true) }, TimedOut},
		"restored with more left": {func(j *jobStory) { j.failOver(time.Hour, false) }, TimedOut},
		"restored, and no job": {func(j *jobStory) {
			j.failOver(time.Minute, false)
			j.runner.IsJob = false
			j.renew()
			j.hasHungUp = true
		}, TimedOut},
		"the caller is no job": {func(j *jobStory) { j.hasHungUp, j.isJob = true, false }, TimedOut},
	} {
		t.Run(name, func(t *testing.T) {
			forEachKindOfJob(t, func(j *jobStory) {
				c.story(j)
				j.wantOutcome("a try-lock", j.try(), c.want)
			})
		})
	}
}

func TestOneCallerTakesOverFromADeadRunner(t *testing.T) {
	forEachKindOfJob(t, func(j *jobStory) {
		j.hasHungUp = true
		j.advance(time.Second / 2)
		for range observedLeaseSeconds - 1 {
			watcher := j.askAgain()
			j.wantOutcome("a try-lock beside the watcher", j.try(), TimedOut)
			j.awaitTimeout()
			j.wantOutcome("the watcher", watcher, Doubted)
		}
		watcher := j.askAgain()
		j.advance(time.Second / 2)
		j.wantOutcome("the watcher at the expiry", watcher, Granted)
		j.wantUnfinishedRuns(1)
	})
}

func TestAKeyHasOneWatcher(t *testing.T) {
	j := &jobStory{observedNode: newObservedNode(), t: t, wanted: "a"}
	j.isJob, j.hasHungUp = true, true
	j.begin("a")
	first, waiter := j.askAgain(), j.acquire("a", oneHolder, time.Second/2)
	j.wantOutcome("a second repeated attempt", j.askAgain(), TimedOut)
	j.advance(time.Second/2 + tick)
	j.wantOutcome("a first attempt that has waited", waiter, TimedOut)
	j.cancel(first)
	j.wantOutcome("a try-lock after the watcher has left", j.try(), Doubted)
}

func TestAWatcherSkipsAtASignOfLife(t *testing.T) {
	forEachKindOfJob(t, func(j *jobStory) {
		j.failOver(time.Minute, false)
		watcher := j.askAgain()
		j.renew()
		j.awaitTimeout()
		j.wantOutcome("the watcher", watcher, TimedOut)
		wantEqual(j.t, "the number of skips", j.totals().Skipped, 1)
		wantEqual(j.t, "the number of failed waits", j.totals().TimedOut, 0)
		wantEqual(j.t, "whether the note is that of a skip", j.notes[0].Skipped, true)
	})
}

func TestADoubtingCallerDoesNotRepeatAFinishedJob(t *testing.T) {
	for name, finish := range map[string]func(*jobStory){
		"keep of 0 s":         func(j *jobStory) { j.end(ByKeep) },
		"keep, then release":  func(j *jobStory) { j.keep(); j.end(ByRelease) },
		"keep, then operator": func(j *jobStory) { j.keep(); j.end(ByOperator) },
		"keep, then expiry":   func(j *jobStory) { j.extendBy(Extension{Seconds: 1, Keep: true}); j.advance(time.Second) },
	} {
		t.Run(name+", while it waits", func(t *testing.T) {
			forEachKindOfJob(t, func(j *jobStory) {
				j.failOver(time.Minute, false)
				watcher := j.askAgain()
				finish(j)
				j.wantOutcome("the watcher", watcher, TimedOut)
			})
		})
		t.Run(name+", between two attempts", func(t *testing.T) {
			forEachKindOfJob(t, func(j *jobStory) {
				j.failOver(time.Minute, false)
				finish(j)
				j.wantOutcome("the repeated attempt", j.askAgain(), TimedOut)
				j.wantOutcome("a new caller", j.try(), Granted)
			})
		})
	}
}

// The shards of a set's other keys learn of its end by mail, so a caller can find such a key still reserved.
func TestACallerMeetsASetThatHasJustEnded(t *testing.T) {
	for how, want := range map[Ending]Outcome{ByRelease: Doubted, ByKeep: TimedOut} {
		j := &jobStory{observedNode: newObservedNode(), t: t, wanted: "b"}
		j.isJob = true
		j.begin("a b")
		j.shardOf(j.runner.Key).Release(j.now, j.runner.Key, j.runner.Hash, j.runner.Set, j.token, how)
		j.wantOutcome("a try-lock", j.try(), want)
	}
}

func TestAWatcherDoesNotSkipARunThatFailsAsItsWaitEnds(t *testing.T) {
	j := &jobStory{observedNode: newObservedNode(), t: t, wanted: "a"}
	j.isJob = true
	j.begin("a")
	j.advance(tick / 2) // so that the timer of the wait fires after its deadline
	watcher := j.askAgain()
	j.now = j.now.Add(time.Second)
	j.end(ByRelease)
	j.wantOutcome("the watcher", watcher, Doubted)
	j.wantOutcome("its next attempt", j.askAgain(), Granted)
}

func TestAJobThatHasWaitedForItsKeyIsMarked(t *testing.T) {
	forEachKindOfJob(t, func(j *jobStory) {
		next := j.acquire(j.wanted, oneHolder, time.Second)
		j.cancel(j.runner)
		j.release(j.t, next)
		j.wantUnfinishedRuns(1)
	})
}

// An extension need not state the limit, so the codec cannot refuse its flag.
func TestASharedHoldIsNeverMarked(t *testing.T) {
	j := &jobStory{observedNode: newObservedNode(), t: t}
	j.runner = j.acquire("a", 2, noWait)
	j.token = j.lastToken()
	j.runner.IsJob, j.runner.Limit = true, 0
	j.renew()
	j.end(ByRelease)
	j.wantUnfinishedRuns(0)
}

func TestAFormerLeaderStillSeesWhoHasHungUp(t *testing.T) {
	j := &jobStory{observedNode: newObservedNode(), t: t, wanted: "a"}
	s := j.shardOf([]byte("a"))
	s.journal = &journal{}
	s.Abandon(j.now)
	j.isJob, j.hasHungUp = true, true
	j.begin("a")
	s.Confirm(j.now, s.Grants())
	j.wantOutcome("a try-lock", j.try(), Doubted)
}

func TestAnEarlierSuccessDoesNotPreventATakeover(t *testing.T) {
	forEachKindOfJob(t, func(j *jobStory) {
		j.end(ByKeep)
		j.begin(j.held)
		j.hasHungUp = true
		j.wantOutcome("a try-lock", j.try(), Doubted)
		watcher := j.askAgain()
		j.end(ByRelease)
		j.wantOutcome("the watcher", watcher, Granted)
	})
}

func TestHowARunEnds(t *testing.T) {
	const isKept, isUnfinished, hasNoVerdict = "kept", "unfinished", "without a verdict"
	for name, c := range map[string]struct {
		story func(*jobStory)
		want  string
	}{
		"released at once":    {func(j *jobStory) { j.end(ByRelease) }, isUnfinished},
		"expired":             {func(j *jobStory) { j.advance(time.Minute) }, isUnfinished},
		"freed":               {func(j *jobStory) { j.end(ByOperator) }, isUnfinished},
		"cancelled":           {func(j *jobStory) { j.cancel(j.runner) }, hasNoVerdict},
		"kept":                {func(j *jobStory) { j.keep(); j.advance(time.Hour) }, isKept},
		"kept for 0 s":        {func(j *jobStory) { j.end(ByKeep) }, isKept},
		"kept, then released": {func(j *jobStory) { j.keep(); j.end(ByRelease) }, isKept},
		"kept, then renewed":  {func(j *jobStory) { j.keep(); j.renew(); j.advance(time.Hour) }, isKept},
		"keep above MAX_HOLD": {func(j *jobStory) { j.extendBy(Extension{Seconds: 7200, Keep: true}); j.advance(time.Hour) }, hasNoVerdict},
		"keep not stored": {func(j *jobStory) {
			j.extendBy(Extension{Seconds: 600, Keep: true, Unstorable: true})
			j.advance(time.Hour)
		}, hasNoVerdict},
		"refused keep, then more work": {func(j *jobStory) {
			j.extendBy(Extension{Seconds: 7200, Keep: true})
			j.renew()
			j.end(ByRelease)
		}, isUnfinished},
		"restored":              {func(j *jobStory) { j.failOver(time.Minute, false); j.advance(time.Hour) }, hasNoVerdict},
		"restored, and renewed": {func(j *jobStory) { j.failOver(time.Minute, false); j.renew(); j.end(ByRelease) }, isUnfinished},
		"restored, and kept":    {func(j *jobStory) { j.failOver(time.Minute, false); j.end(ByKeep) }, isKept},
	} {
		t.Run(name, func(t *testing.T) {
			forEachKindOfJob(t, func(j *jobStory) {
				c.story(j)
				wantEqual(j.t, "the number of notes", len(j.notes), 1)
				wantEqual(j.t, "whether the note is kept", j.notes[0].Kept, c.want == isKept)
				wantEqual(j.t, "whether the note is unfinished", j.notes[0].Unfinished, c.want == isUnfinished)
				wantEqual(j.t, "whether the group counts an unfinished run", j.totals().Unfinished == 1, c.want == isUnfinished)
				wantEqual(j.t, "whether a kept run has its time", j.lastRuns().Kept != 0, c.want == isKept)
				wantEqual(j.t, "whether an unfinished run has its time", j.lastRuns().Unfinished != 0, c.want == isUnfinished)
			})
		})
	}
}

func TestTheKeepOfAListedKeyIsNotedOnceWhenItBegins(t *testing.T) {
	for keys, want := range map[string]int{"a": 1, "b c": 1, "a/1": 0, "c": 0} {
		j := &jobStory{observedNode: newObservedNode(), t: t}
		j.begin(keys)
		j.keep()
		j.renew()
		wantEqual(t, "the number of notes for "+keys, len(j.begunKeeps), want)
	}
}

// A leader that was frozen reads the end of a run after its successor has seen later ones.
func TestARunHasTheTimeOfItsGrant(t *testing.T) {
	for name, end := range map[string]func(*jobStory){
		"released":     func(j *jobStory) { j.end(ByRelease) },
		"expired":      func(j *jobStory) { j.advance(time.Hour) },
		"kept":         (*jobStory).keep,
		"kept for 0 s": func(j *jobStory) { j.end(ByKeep) },
		"keep is over": func(j *jobStory) { j.keep(); j.advance(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachKindOfJob(t, func(j *jobStory) {
				granted := j.now
				j.advance(5 * time.Second)
				end(j)
				wantEqual(j.t, "the time of the run", max(j.lastRuns().Kept, j.lastRuns().Unfinished), granted)
			})
		})
	}
}

// A set reserves its first key while it waits for the next, on which other runs may begin meanwhile.
func TestTheRunOfASetThatHasWaitedIsLaterThanThoseBeforeIt(t *testing.T) {
	j := &jobStory{observedNode: newObservedNode(), t: t}
	j.isJob = true
	j.begin("b")
	next := j.acquire("b", oneHolder, time.Minute)
	set := j.acquire("a b", oneHolder, time.Minute)
	for _, successor := range []*Attempt{next, set} {
		j.advance(time.Second)
		j.end(ByRelease)
		j.wantOutcome("the successor", successor, Granted)
		j.runner, j.token = successor, j.lastToken()
	}
	granted := j.now
	j.advance(time.Second)
	j.keep()
	wantEqual(t, "the time of the set's run", j.lastRuns().Kept, granted)
}

func TestASecondUnfinishedRunHasItsOwnTime(t *testing.T) {
	forEachKindOfJob(t, func(j *jobStory) {
		j.end(ByRelease)
		j.advance(time.Second)
		j.begin(j.held)
		j.end(ByRelease)
		wantEqual(j.t, "the time of the last unfinished run", j.lastRuns().Unfinished, j.now)
	})
}

func TestTheEndOfAnEarlierKeepLeavesTheTimeOfALaterOne(t *testing.T) {
	j := &jobStory{observedNode: newObservedNode(), t: t}
	var granted lease.Instant
	for range 2 {
		j.runner, granted = j.acquire("a", 2, noWait), j.now
		j.token = j.lastToken()
		j.keep()
		j.advance(40 * time.Second) // the second time, the first keep ends
	}
	wantEqual(t, "the time of the last kept run", j.lastRuns().Kept, granted)
}

// The node that saw the keep may have died before it was scraped.
func TestARestoredKeepHasItsTimeAtOnce(t *testing.T) {
	forEachKindOfJob(t, func(j *jobStory) {
		age := time.Duration(j.now) + time.Minute // the grant is older than this process's clock
		r := Restored{Lease: age + time.Hour, Elapsed: age}
		r.Terms.Kept = true
		j.restore(r)
		wantEqual(j.t, "the time of the last kept run", j.lastRuns().Kept, j.now.Add(-age))
	})
}

func TestShortRunsOfAKeyThatIsNotListed(t *testing.T) {
	for how, wantNotes := range map[Ending]int{ByRelease: 100, ByKeep: 0} {
		j := &jobStory{observedNode: newObservedNode(), t: t}
		j.isJob = true
		for range 100 {
			j.begin("a-1")
			j.end(how)
		}
		wantEqual(t, "the number of notes", len(j.notes), wantNotes)
		wantEqual(t, "the times of the group's listed key", j.lastRuns(), LastRuns{})
	}
}

func TestAnExpiryIsAVerdictOnlyOnceItIsCommitted(t *testing.T) {
	for _, isCommitted := range []bool{true, false} {
		j := &jobStory{observedNode: newObservedNode(), t: t}
		s := j.shardOf([]byte("a"))
		s.journal = &journal{}
		j.isJob = true
		j.begin("a")
		s.Confirm(j.now, s.Grants())
		j.advance(time.Minute)
		j.wantUnfinishedRuns(0)
		want := 1
		if !isCommitted {
			s.Abandon(j.now)
			want = 0
		}
		s.ConfirmRuns(s.UnfinishedRuns())
		j.wantUnfinishedRuns(want)
		wantEqual(t, "the number of lost locks", int(j.totals().Lost), want)
	}
}
