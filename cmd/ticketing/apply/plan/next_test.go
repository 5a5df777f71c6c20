package plan

import (
	"fmt"
	"strings"
	"testing"

	"ticketing.example/internal/replica"
)

// Only a run that has the operator's order, and knows of no cluster, bootstraps one.
func TestOnlyANewClusterIsInitialized(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*world)
		want   bool
	}{
		"a new cluster":           {func(*world) {}, true},
		"the directory knows one": {func(w *world) { w.Bootstrapped = true }, false},
		"no order":                {func(w *world) { w.Init = false }, false},
		"the order is given":      {func(w *world) { w.node("n2").Initialized = true }, false},
	} {
		w := healthy(3)
		w.each("n1 n2 n3", func(s *State) {
			*s = State{Report: Report{Running: true, Status: &replica.Status{ReadyForInit: true}}, Installed: true, Started: true}
		})
		w.Init = true
		c.change(w)
		if got := summary(Next(w.Wanted, w.Actual)); strings.Contains(got, "init") != c.want {
			t.Errorf("%s: steps %q, want init among them: %v", name, got, c.want)
		}
	}
}

func TestInitIsRefusedUnlessTheClusterIsNew(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*world)
		want   string // a part of the refusal; empty: none
	}{
		"a new cluster":              {func(*world) {}, ""},
		"its nodes wait already":     {func(w *world) { w.node("n1").Running, w.node("n1").MemberID = true, "new" }, ""},
		"the directory has seen one": {func(w *world) { w.Bootstrapped = true }, "known to the directory. Nothing was changed. Run this without --init"},
		"all its nodes are to join":  {func(w *world) { w.recovered(0); w.wipe("n3") }, "known to the directory."},
		"a host has seen one":        {func(w *world) { w.node("n2").Bootstrapped = true }, "known to n2."},
		"a host has data":            {func(w *world) { w.node("n3").HasData = true }, "known to n3."},
		"a process has it in memory": {func(w *world) { w.node("n1").Status = w.status }, "known to n1."},
		"a host does not answer":     {func(w *world) { w.cutOff("n3") }, "n3 did not. Nothing was changed. Remove the cause, and run this again with --init"},
		"a host fails its check":     {func(w *world) { w.node("n2").Rejected = "bad" }, "n2 did not."},
		"a host has a single server": {func(w *world) { w.node("n2").Rejected, w.node("n2").SingleServer = "bad", true }, "single server on n2. Nothing was changed. Import them"},
	} {
		w := healthy(3)
		w.wipe("n1 n2 n3")
		w.Init, w.AllowRollback = true, true
		c.change(w)
		if err := Refuse(w.Wanted, w.Actual); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: the refusal is %v, want %q", name, err, c.want)
		}
	}
}

func TestAdviceNamesTheCommandThatGoesOn(t *testing.T) {
	for _, c := range []struct {
		init, exists bool
		want         string
	}{
		{false, false, "If it is new, run this again with --init. If it has lost its data, see docs/operating/recover.md#no-data-survives first"},
		{true, false, "run this again with --init"},
		{true, true, "run this again without --init"},
		{false, true, "run this again"},
	} {
		w := healthy(3)
		w.wipe("n1 n2 n3")
		w.Init, w.node("n2").HasData = c.init, c.exists
		if got := Advice(w.Wanted, w.Actual); !strings.HasSuffix(got, c.want) {
			t.Errorf("with --init: %t, a cluster exists: %t: the advice is %q, want it to end in %q", c.init, c.exists, got, c.want)
		}
	}
}

func TestAnUnreachableHostIsNoReasonToBootstrap(t *testing.T) {
	w := healthy(3)
	w.wipe("n1 n2 n3")
	w.node("n2").Unreachable = "ssh has failed"
	if got, want := Advice(w.Wanted, w.Actual), "Remove the cause, and run this again"; got != want {
		t.Errorf("the advice is %q, want %q", got, want)
	}
}

// Even a host that is to join may still have the settings of an initial member.
func TestSystemdMustNotStartAnEmptyNode(t *testing.T) {
	w := healthy(4)
	w.replace("n3:1", "")
	w.wipe("n2")
	w.stop("n4")
	for i, step := range Next(w.Wanted, w.Actual) {
		if want := i == 1 || i == 2; step.KeepStopped != want {
			t.Errorf("step %d (%s on %s): KeepStopped is %t, want %t", i, step.Action, step.On, step.KeepStopped, want)
		}
	}
}

func TestARestartAwaitsReadinessIfThereCanBeAQuorum(t *testing.T) {
	for down, want := range map[string]bool{"": true, "n2": true, "n2 n3": false} {
		w := healthy(3)
		w.outdate("n1")
		w.cutOff(down)
		w.AllowOutage = true
		if steps, _ := Preview(w.Wanted, w.Actual); summary(steps) != "restart n1" || steps[len(steps)-1].AwaitReady != want {
			t.Errorf("without %q: %+v", down, steps)
		}
	}
}

func TestAReadyNodeOfAnotherClusterIsNoVote(t *testing.T) {
	w := healthy(3)
	w.outdate("n1")
	w.each("n1 n2 n3", func(s *State) { s.Installed = true })
	w.node("n2").MemberID = "other"
	if steps := Next(w.Wanted, w.Actual); steps != nil {
		t.Errorf("the next steps are %+v, want none: restarting n1 would lose the quorum", steps)
	}
}

func TestRefuse(t *testing.T) {
	for want, change := range map[string]func(*Report){
		"":                   func(r *Report) { r.Revision = Revision{2, "b"} },
		"which is later":     func(r *Report) { r.Revision = Revision{3, "c"} },
		"of another copy":    func(r *Report) { r.Revision = Revision{1, "x"} },
		"n2 has another CA.": func(r *Report) { r.Revision, r.OtherCA = Revision{}, true },
	} {
		w := healthy(3)
		change(&w.node("n2").Report)
		if err := Refuse(w.Wanted, w.Actual); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %q", err, want)
		}
		w.AllowRollback = true
		w.stop("n2")
		if err := Refuse(w.Wanted, w.Actual); err != nil {
			t.Error(err)
		}
	}
}

func TestNoFlagInstallsAnotherCABesideRunningNodes(t *testing.T) {
	for name, change := range map[string]func(*world){
		"one still runs":             func(w *world) { w.stop("n1 n2") },
		"only its peer port answers": func(w *world) { w.stop("n1 n2"); w.cutOff("n3"); w.node("n1").OtherCARuns = true },
		"a new host has no CA yet":   func(w *world) { w.wipe("n1"); w.alone(); w.node("n1").OtherCARuns = true },
	} {
		w := healthy(3)
		w.AllowRollback = true
		w.each("n1 n2 n3", func(s *State) { s.OtherCA = true })
		change(w)
		err := Refuse(w.Wanted, w.Actual)
		if want := "stop all nodes"; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: the refusal is %v, want one that contains %q", name, err, want)
		}
	}
}
