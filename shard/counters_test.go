package shard

import "testing"

func TestOutcomeHasItsNameForMetricsOrNone(t *testing.T) {
	const unset, undefined = 0, 200
	for o, want := range map[Outcome]string{unset: "none", Granted: "granted", BusyTokens: "busy_tokens", MaybeDone: "maybe_done", undefined: "none"} {
		if got := o.String(); got != want {
			t.Errorf("the name of outcome %d is %q, want %q", o, got, want)
		}
	}
}

func TestNewPanicsIfItsConfigIsOutOfRange(t *testing.T) {
	b := NewBudgets(1, 1)
	for name, cfg := range map[string]Config{
		"MaxWaiters 0":             {MaxWaiters: 0, Budgets: b, Loops: 1},
		"MaxWaiters above the cap": {MaxWaiters: maxQueue + 1, Budgets: b, Loops: 1},
		"no Budgets":               {MaxWaiters: 1, Budgets: nil, Loops: 1},
		"Loops 0":                  {MaxWaiters: 1, Budgets: b, Loops: 0},
	} {
		wantPanic(t, "New with "+name, func() { New(cfg, start) })
	}
	// The bounds themselves are allowed.
	New(Config{MaxWaiters: 1, Budgets: b, Loops: 1}, start)
	New(Config{MaxWaiters: maxQueue, Budgets: b, Loops: 1}, start)
}

func TestAddSumsCountersAndHistograms(t *testing.T) {
	one := Counters{Granted: 1, Abandoned: 2}
	one.HoldNanos.Observe(5)
	sum := one
	sum.Add(&one)
	wantEqual(t, "Granted", sum.Granted, 2)
	wantEqual(t, "Abandoned", sum.Abandoned, 4)
	wantEqual(t, "Left", sum.Left, 0)
	wantEqual(t, "the count of HoldNanos", sum.HoldNanos.Count(), 2)
	wantEqual(t, "the sum of HoldNanos", sum.HoldNanos.SumNanos, 10)
}
