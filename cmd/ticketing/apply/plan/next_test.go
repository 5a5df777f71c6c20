package plan

import (
	"fmt"
	"strings"
	"testing"

	"ticketing.example/internal/replica"
)

// Only a run that sees all hosts, and knows of no cluster, gives the order to bootstrap.
func TestOnlyANewClusterIsInitialized(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*world)
		want   bool
	}{
		"a new cluster":             {func(*world) {}, true},
		"the directory knows one":   {func(w *world) { w.Bootstrapped = true }, false},
		"a run on one host":         {(*world).alone, false},
		"the order is given":        {func(w *world) { w.node("n2").Initialized = true }, false},
		"install has run on a host": {func(w *world) { w.node("n2").LeavesInit = true }, false},
	} {
		w := healthy(3)
		w.each("n1 n2 n3", func(s *State) {
			*s = State{Report: Report{Running: true, Status: &replica.Status{ReadyForInit: true}}, Installed: true, Started: true}
		})
		c.change(w)
		if got := summary(Next(w.Wanted, w.Actual)); strings.Contains(got, "init") != c.want {
			t.Errorf("%s: steps %q, want init among them: %v", name, got, c.want)
		}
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
