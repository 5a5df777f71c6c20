package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/chaos/history"
	"ticketing.example/internal/test/seed"
	"ticketing.example/internal/test/servertest"
)

// How long runs in tests break things: one round of most faults, and enough of
// one to find a mistake by.
const (
	briefly  = 25 * time.Second
	barely   = 10 * time.Second
	provedBy = "answers before the log" // a mistake that is found quickly
)

// runIn does a run in a directory of the test's own, with its output in the
// test's log. What a failed one left is kept.
func runIn(t *testing.T, cfg Config) (*Report, error) {
	t.Helper()
	dir, err := os.MkdirTemp("", "ticketing-chaos-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("history and logs are in %s", dir)
		} else {
			os.RemoveAll(dir)
		}
	})
	cfg.Dir = dir
	err = Enter(t.Context(), cfg, logOf{t})
	report, readErr := ReadReport(dir)
	if readErr != nil {
		t.Fatal(errors.Join(err, readErr))
	}
	return report, err
}

// logOf writes to a test's log.
type logOf struct{ t *testing.T }

func (l logOf) Write(b []byte) (int, error) {
	l.t.Logf("%s", b)
	return len(b), nil
}

// A cluster keeps its promises while it is broken in all ways. This is the short
// form of make chaos.
func TestCluster(t *testing.T) {
	needSpace(t)
	t.Parallel()
	cfg := Config{Binary: servertest.Program(t), Duration: briefly, Busy: true, Seed: seed.All(t, 1)[0]}
	r, err := runIn(t, cfg)
	for range 2 { // on a busy machine, a run may be too short for three faults
		if err != nil || len(r.Faults) >= 3 {
			break
		}
		cfg.Duration *= 2
		r, err = runIn(t, cfg)
	}
	if err != nil {
		t.Fatal(err)
	}
	for outcome, least := range map[string]int{"granted": 200, "released": 200, "not_held": 1, "timeout": 1} {
		if got := r.Outcomes[outcome]; got < least {
			t.Errorf("%d operations of the load have the outcome %q, want at least %d; all outcomes: %v", got, outcome, least, r.Outcomes)
		}
	}
	if len(r.Faults) < 3 || r.Elections == 0 || r.Compared == 0 {
		t.Errorf("little was broken: faults %v, %d leaders, states compared at %d indexes", r.Faults, r.Elections, r.Compared)
	}
}

// A single node that is killed loses no hold, and does not pause.
func TestCrashes(t *testing.T) {
	needSpace(t)
	t.Parallel()
	r, err := runIn(t, Config{Binary: servertest.Program(t), Duration: briefly, Single: true, Quiet: true, Busy: true, Seed: seed.All(t, 1)[0]})
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Faults) == 0 {
		t.Error("no fault was injected, want kills of the node")
	}
}

// A server that does not start again after a fault is a violation: the run is judged, and its log is kept.
func TestServerThatDoesNotStartAgain(t *testing.T) {
	needSpace(t)
	t.Parallel()
	once := filepath.Join(t.TempDir(), "once")
	script := fmt.Sprintf(`#!/bin/sh
if [ "$1" = serve ] && ! mkdir '%s'"$CLUSTER_NODE_ID"; then
	echo no second start >&2
	exit 1
fi
exec '%s' "$@"
`, once, servertest.Program(t))
	if err := os.WriteFile(once, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	r, err := runIn(t, Config{Binary: once, Duration: servertest.Timeout, Only: []string{"kill"}, Busy: true})
	if !errors.Is(err, ErrFound) {
		t.Fatalf("%v, want %v", err, ErrFound)
	}
	for _, v := range r.Violations {
		if _, path, ok := strings.Cut(v.What, "its log: "); ok {
			log, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if want := "no second start"; !strings.Contains(string(log), want) {
				t.Errorf("the server's log lacks %q:\n%s", want, log)
			}
			return
		}
	}
	t.Errorf("the violations are %v, want one that names the server's log", r.Violations)
}

// A cluster with a mistake is found. A busy machine may need more than one run.
func TestMistakeIsFound(t *testing.T) {
	needSpace(t)
	t.Parallel()
	i := slices.IndexFunc(mistakes, func(m mistake) bool { return strings.HasPrefix(m.Name, provedBy) })
	for _, seed := range seed.All(t, 5) {
		found, err := mistakes[i].find(t.Context(), Config{Dir: t.TempDir(), Duration: barely, Seed: seed, Busy: true}, logOf{t})
		if err != nil {
			t.Fatal(err)
		}
		if found {
			return
		}
	}
	t.Error("not found")
}

// Every mistake in the list can still be built in: the text it changes is there.
func TestMistakesFollowTheCode(t *testing.T) {
	root, err := moduleRoot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range mistakes {
		for _, e := range m.Edits {
			if _, err := e.apply(filepath.Join(root, e.File)); err != nil {
				t.Errorf("%s: %v", m.Name, err)
			}
			if e.Old == e.New {
				t.Errorf("%s changes nothing", m.Name)
			}
		}
		for _, name := range m.Only {
			if !slices.Contains(Faults(), name) {
				t.Errorf("%s: there is no fault %q", m.Name, name)
			}
		}
	}
	e := edit{"go.mod", "no such text", "y"}
	if _, err := e.apply(filepath.Join(root, e.File)); err == nil {
		t.Error("what is not there was replaced")
	}
}

// A seed draws the same faults again, and each before any is drawn twice.
func TestDeck(t *testing.T) {
	draw := func(seed uint64) (names []string) {
		n := newNemesis(newCluster("", "", image, false), nil, seed, 1, nil, nil)
		for range 2 * len(faults) {
			names = append(names, n.next().name)
		}
		return names
	}
	first := draw(7)
	if again := draw(7); !slices.Equal(first, again) {
		t.Errorf("the seed draws\n%v\nand then\n%v", first, again)
	}
	if other := draw(8); slices.Equal(first, other) {
		t.Error("another seed draws the same")
	}
	for _, half := range [][]string{first[:len(faults)], first[len(faults):]} {
		slices.Sort(half)
		if got := slices.Compact(half); len(got) != len(faults) {
			t.Errorf("drawn once each: %v", got)
		}
	}
	if n := newNemesis(newCluster("", "", memory, false), nil, 1, 1, nil, nil); len(n.deck) == len(faults) {
		t.Error("a disk in memory can fail")
	}
	if n := newNemesis(newCluster("", "", image, true), nil, 1, 1, nil, nil); len(n.deck) == 0 || len(n.deck) == len(faults) {
		t.Errorf("with one server there are %d faults", len(n.deck))
	}
	if n := newNemesis(newCluster("", "", image, false), nil, 1, 1, []string{"kill"}, nil); len(n.deck) != 1 {
		t.Errorf("of one fault there are %d", len(n.deck))
	}
}

func TestOutcomesOfErrors(t *testing.T) {
	callErr := func(class client.Class, err error) error { return &client.CallError{Class: class, Err: err} }
	for _, c := range []struct {
		err  error
		want history.Outcome
	}{
		{callErr(client.ClassNotGranted, client.ErrTimeout), history.TimedOut},
		{callErr(client.ClassNotGranted, client.ErrBusy), history.Busy},
		{callErr(client.ClassNotExecuted, client.ErrTimeout), history.NotExecuted},
		{callErr(client.ClassNotExecuted, client.ErrUnavailable), history.NotExecuted},
		{callErr(client.ClassNotGranted, &client.InsufficientLeaseError{}), history.Indeterminate},
		{callErr(client.ClassIndeterminate, client.ErrIndeterminate), history.Indeterminate},
		{callErr(client.ClassIndeterminate, client.ErrClosed), history.Indeterminate},
	} {
		if got := acquireOutcome(c.err); got != c.want {
			t.Errorf("an acquire with %v is %v, want %v", c.err, got, c.want)
		}
	}
	for _, c := range []struct {
		err  error
		want history.Outcome
	}{
		{nil, history.Released},
		{callErr(client.ClassNotGranted, client.ErrNotHeld), history.NotHeld},
		{callErr(client.ClassNotExecuted, client.ErrClosed), history.NotExecuted},
		{callErr(client.ClassIndeterminate, client.ErrIndeterminate), history.Indeterminate},
	} {
		if got := releaseOutcome(c.err); got != c.want {
			t.Errorf("a release with %v is %v, want %v", c.err, got, c.want)
		}
	}
}

func TestCrashesInLogs(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	crashed := []string{
		"panic: nil map", "WARNING: DATA RACE",
		// What a server says that goes on after a panic.
		`level=ERROR msg="panic while serving; closing the session" panic="nil map"`,
		`level=ERROR msg="panic while deciding" panic="nil map"`,
		`level=ERROR msg="admin endpoint panicked" panic="nil map"`,
	}
	log := "time=1 level=INFO msg=serving\n\ngoroutine 1\n" + strings.Join(crashed, "\n") + "\n"
	if err := os.WriteFile(path, []byte(log), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := crashes(path); !slices.Equal(got, crashed) {
		t.Errorf("found %q", got)
	}
}

// A server that cannot start is an error of the run, and says where its log is.
func TestServerThatDoesNotStart(t *testing.T) {
	if !apart(t) {
		return
	}
	n := newNode(t.TempDir(), 1, plain)
	n.binary = "/bin/false"
	if err := n.start(context.Background()); err == nil {
		t.Fatal("started")
	} else if want := "n1: [/bin/false serve] ended before it served: exit status 1; its log: " + n.logFile(); err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
	if n.running() {
		t.Error("it is said to run")
	}
}
