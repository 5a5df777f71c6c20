package shard

import (
	"testing"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/codec"
)

// pausedWorld is in a pause of a minute, in which tokens below 100 are of the time before.
func pausedWorld(t *testing.T) *world {
	w := &world{failer: t, now: start}
	w.boot(NewBudgets(100, 100))
	for _, s := range w.shards {
		s.Pause(start.Add(time.Minute), 100)
	}
	return w
}

func TestOnlyAnOperatorFreesAnUnknownHolder(t *testing.T) {
	s := pausedWorld(t).home([]byte("k"))
	a := s.attemptOn([]byte("k"))
	a.WaitSeconds, a.LeaseSeconds = 200, 5
	s.Acquire(start, &a)
	if s.Holds(start, a.Key, a.Hash, 100) || s.Release(start, a.Key, a.Hash, 100) {
		t.Error("a client that guesses the token of the pause lifts it")
	}
	if !s.ReleaseSet(start, a.Key, a.Hash, nil, 100, ByOperator) || len(s.Events()) != 1 {
		t.Error("an operator cannot hand the key over")
	}
}

func TestShareIsRestoredAfterAnotherHasExpired(t *testing.T) {
	s := pausedWorld(t).home([]byte("k"))
	for token := range uint64(2) {
		s.Advance(start)
		s.Restore(start, &Restored{Keys: []byte("k"), Token: 1 + token, Lease: time.Second, Elapsed: time.Second, Terms: replica.Terms{Limit: 2}})
	}
	if checkState(t, s); s.budgets.Keys.Used() != 1 {
		t.Errorf("%d active keys", s.budgets.Keys.Used())
	}
}

func TestReleaseStopsTheAdoptionOfItsSet(t *testing.T) {
	s := pausedWorld(t).home([]byte("a"))
	x := Extension{Attempt: s.attemptOn([]byte("a b")), Token: 7, Seconds: 3600}
	x.Limit = 1
	s.ExtendWith(start, &x)
	s.Deliver(start)
	s.ReleaseSet(start, x.Key, x.Hash, x.Set, 7, ByRelease)
	if e := s.Events(); len(e) != 1 || e[0].Kind != NotHeld {
		t.Errorf("the set will be held although its client has released it: %+v", e)
	}
}

func TestReadersAreGrantedWhenTheAdmissionOfKeysReopens(t *testing.T) {
	s := newShard(10, 2, 10)
	writer, other := expect(t, s, start, attempt("k"), Granted), expect(t, s, start, attempt("other"), Granted)
	reader := attempt("k")
	reader.Limit = codec.LimitShared
	expect(t, s, start, reader, Parked)
	expect(t, s, start, reader, Parked)
	releases(t, s, start, "k", writer, true)
	releases(t, s, start, "other", other, true)
	if s.Advance(start.Add(sweepEvery)); s.Counters().Handovers != 2 {
		t.Errorf("%d readers are granted", s.Counters().Handovers)
	}
}
