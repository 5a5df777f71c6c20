package plan

import (
	"slices"
	"strings"
	"testing"
)

func TestReloadsComeFirstAndExposedNodesAreNamed(t *testing.T) {
	w := healthy(5)
	w.outdate("n1 n2")
	w.cutOff("n3")
	w.node("n2").OldSecrets, w.node("n4").Rejected = true, "bad"
	if got, want := Next(w.Wanted, w.Actual), stepsFor([]string{"n1", "n2", "n5"}, Step{Action: Reload}); !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	_, outcomes := Preview(w.Wanted, w.Actual)
	for i, want := range []bool{false, true, true, true, false} {
		if o := outcomes[i]; o.MayAcceptOldSecret != want {
			t.Errorf("%s: MayAcceptOldSecret is %t, want %t", o.Name, o.MayAcceptOldSecret, want)
		}
	}
}

func TestAFailedReloadLeavesANodeExposed(t *testing.T) {
	w := healthy(3)
	w.outdate("n3")
	w.node("n1").ReloadError, w.node("n2").OldConnections, w.node("n3").OldConnections = "failed", 1, 1
	_, outcomes := Preview(w.Wanted, w.Actual)
	for i, o := range outcomes { // n2 is up to date, as in the middle of a rotation; n3 restarts
		if want := i == 0; o.MayAcceptOldSecret != want {
			t.Errorf("%s: MayAcceptOldSecret is %t, want %t", o.Name, o.MayAcceptOldSecret, want)
		}
		if want := i == 1; o.OldConnections != want {
			t.Errorf("%s: OldConnections is %t, want %t", o.Name, o.OldConnections, want)
		}
	}
}

// A node that has data by now was only checked while the members were stopped.
func TestANewMemberThatReachesNoPeerIsTold(t *testing.T) {
	for _, c := range []struct{ isolated, hasData, want bool }{{true, false, true}, {true, true, false}, {}} {
		w := healthy(3)
		w.stuck("n4", "n4:1")
		w.status.Members[3].ID, w.node("n4").MemberID = "new", "new"
		w.node("n4").Isolated, w.node("n4").HasData = c.isolated, c.hasData
		o := Outcomes(w.Wanted, w.Actual)[3]
		if o.OK {
			t.Errorf("%+v: n4's outcome is OK (%q), want a failure", c, o.Text)
		}
		const hint = "no member's peer port"
		if got := strings.Contains(o.Text, hint); got != c.want {
			t.Errorf("%+v: n4's outcome %q contains %q: %t, want %t", c, o.Text, hint, got, c.want)
		}
	}
}

func TestMembersMustAgreeInTheEnd(t *testing.T) {
	w := healthy(3)
	w.status.Mismatches = []string{"MAX_HOLD"}
	for _, want := range []string{"", "wait n1, wait n2, wait n3", ""} {
		steps := Next(w.Wanted, w.Actual)
		if summary(steps) != want {
			t.Fatalf("%v, want %s", steps, want)
		}
		for _, step := range steps {
			if step.Action == Wait {
				w.RecordTimeout(step.On)
			} else {
				w.Record(step, "")
			}
		}
	}
	o := Outcomes(w.Wanted, w.Actual)[0]
	if o.OK {
		t.Errorf("n1's outcome is OK (%q), want a failure", o.Text)
	}
	if !strings.Contains(o.Text, "MAX_HOLD") {
		t.Errorf("n1's outcome is %q, want it to name MAX_HOLD", o.Text)
	}
}

func TestAnotherNodesHost(t *testing.T) {
	for alone, want := range map[bool]string{true: "wrong folder? This host needs that of n2", false: "wrong address? It is the host of n2"} {
		w := healthy(3)
		if alone {
			w.alone()
		}
		w.stop("n1")
		w.node("n1").OtherNode = "n2"
		w.node("n1").RecordCheck("stop it", alone)
		_, outcomes := Preview(w.Wanted, w.Actual)
		advice, _, _ := strings.Cut(outcomes[0].Text, "stop it")
		o := outcomes[0]
		if o.OK {
			t.Errorf("alone=%t: n1's outcome is OK (%q), want a failure", alone, o.Text)
		}
		if exposed := !alone; o.MayAcceptOldSecret != exposed {
			t.Errorf("alone=%t: n1's MayAcceptOldSecret is %t, want %t", alone, o.MayAcceptOldSecret, exposed)
		}
		if !strings.Contains(advice, want) {
			t.Errorf(`alone=%t: n1's outcome is %q, want %q before any "stop it"`, alone, o.Text, want)
		}
		if strings.Contains(o.Text, "stopped") {
			t.Errorf(`alone=%t: n1's outcome is %q, want it without "stopped"`, alone, o.Text)
		}
	}
}
