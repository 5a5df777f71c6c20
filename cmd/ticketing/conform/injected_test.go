package conform_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"ticketing.example/cmd/ticketing/conform"
	"ticketing.example/internal/test/need"
)

// python returns the path of Python itself, and not that of a script that looks for
// it: the kit sends signals to the driver.
func python(t *testing.T) string {
	out, err := exec.Command(need.Tool(t, "python3"), "-c", "import sys; print(sys.executable)").Output()
	if err != nil {
		need.Missing(t, "Python is not installed: %v", err)
	}
	return strings.TrimSpace(string(out))
}

const (
	example = "../../../clients/example/client.py"
	library = "../../../clients/python/src/ticketing"
	driver  = "../../../clients/python/tests/driver.py"
)

func TestExample(t *testing.T) {
	t.Parallel()
	core := slices.DeleteFunc(conform.Cases(), func(c conform.Case) bool { return !c.Core })
	check(t, core, python(t), example)
}

// injectedBugs are typical client bugs. The named case must find each.
var injectedBugs = []struct{ mistake, file, right, wrong, found string }{
	{"an acquire is sent again after a broken connection", example,
		"if resendable:", "if True:",
		"an acquire that may have been sent is never sent again"},
	{"every other acquire is sent again", example,
		"if resendable:", "if resendable or globals().update(cuts=globals().get('cuts', 0) + 1) or cuts % 2 == 0:",
		"an acquire that may have been sent is never sent again"},
	{"a lease counts from the arrival of its grant", example,
		"sent + seconds", "clock() + seconds",
		"a lease counts from before its grant, however late the grant arrives"},
	{"durations are rounded down", example,
		"math.ceil(lease)", "max(1, int(lease))",
		"durations are rounded up to whole seconds"},
	{"a late connection begins a new wait", example,
		"left if wait else 0", "math.ceil(wait)",
		"a delayed request asks for the remaining wait"},
	{"replies are matched by their key", example,
		"if header[-8:] == request_id and text == key:", "if text == key:",
		"a grant that matches no call is ignored"},
	{"a newline in a header ends the frame", example,
		`self.data.find(b"\n", TEXT_OFFSETS[op])`, `self.data.find(b"\n")`,
		"a token keeps all its bits"},
	{"L is taken for M", example,
		`if op == b"M" or`, `if op in (b"M", b"L") or`,
		"L says nothing about requests: after it, a closed connection leaves them indeterminate"},
	{"every error is taken for not executed", example,
		`text in (b"no_leader", b"not_active", b"auth_failed")`, `op == b"E"`,
		"after any other error, a request is indeterminate"},
	{"a late grant is forgotten", library + "/_session.py",
		"if op == codec.GRANTED:\n                    self._core.compensate(key, token, now)", "if False:\n                    pass",
		"a grant that arrives after the timeout is released"},
	{"a cancelled attempt stays in the queue", library + "/_core.py",
		"self.connector.abandon(session, call, now)", "pass",
		"an attempt that was cancelled leaves the server's queue"},
	{"a release is not repeated", library + "/_state.py",
		"PING_AFTER = SECOND // 2", "PING_AFTER = 9 * SECOND",
		"a release without an answer is sent again over another connection"},
	{"silence is taken for success", library + "/_core.py",
		`self.complete(call, IndeterminateError(f"no answer {why}"), reason)`, "self.complete(call)",
		"an unanswered release fails after 5 s"},
	{"a client connects again at once", library + "/_route.py",
		"if n == 0:", "if True:",
		"a server that closes every connection is not flooded"},
	{"every redirect of a load balancer resets the backoff", library + "/_route.py",
		"self._election_round, self._behind_balancer = self._round(), True", "self._election_round = self._failures = 0",
		"a load balancer that never finds the leader gets the backoff"},
	{"a server that hangs is waited for", library + "/_silence.py",
		"if self._silent_checks >= _HUNG_AFTER:", "if False:",
		"hold replaces a hung connection to its only server"},
	{"a busy server is left soon", library + "/_silence.py",
		"_PROBE_AFTER = 10", "_PROBE_AFTER = 4",
		"a server that is busy for some seconds keeps its clients"},
	{"a refusal because of MAX_HOLD ends the lock", library + "/_outcomes.py",
		"_handle_above_max_hold(core, session, call, now)", `core.complete(call, NotHeldError("refused"))`,
		"an extension refused near MAX_HOLD is retried with a shorter lease"},
	{"a waiting call does not ask when it was granted", library + "/_session.py",
		"if wait:", "if False:",
		"a grant after a long wait has most of its lease left"},
	{"a probe that is answered after a grant renews its lease", library + "/_session.py",
		"if call.id not in self.acquires:", "if False:",
		"a probe that is answered after a grant says nothing about that grant"},
	{"renewals start only after 1 s", library + "/_runner_roles.py",
		"_HELPER_INTERVAL = 0.05", "_HELPER_INTERVAL = 1",
		"the shortest lease is renewed in time"},
}

func TestInjectedBugsAreFound(t *testing.T) {
	t.Parallel()
	program := python(t)
	cases := conform.Cases()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, p := range injectedBugs {
		i := slices.IndexFunc(cases, func(c conform.Case) bool { return c.Name == p.found })
		if i < 0 {
			t.Errorf("there is no case %q", p.found)
			continue
		}
		argv := injectBug(t, program, p.file, p.right, p.wrong)
		wg.Go(func() {
			passes := true
			for try := 0; passes && try < 5; try++ { // on a busy machine a client may be too slow for its mistake
				passes = passesWith(t, p.mistake, argv, cases[i:i+1])
			}
			if passes {
				t.Errorf("%s, and case %d passes", p.mistake, i+1)
			}
		})
	}
}

// passesWith runs a case against a client with a mistake, and reports whether it passes.
func passesWith(t *testing.T, mistake string, argv []string, only []conform.Case) (passes bool) {
	err := conform.Run(t.Context(), argv, only, conform.Options{Parallelism: 1}, func(o conform.Outcome) {
		passes = o.Err == nil
		if !passes && strings.Contains(o.Err.Error(), "exited without a report") {
			t.Errorf("%s: the driver does not run: %s", mistake, strings.Join(o.Transcript, "\n"))
		}
	})
	if err != nil {
		t.Error(err)
	}
	return passes
}

// injectBug copies a client with a mistake in one of its files, and returns how its
// driver is started.
func injectBug(t *testing.T, program, file, right, wrong string) (argv []string) {
	dir := t.TempDir()
	if file == example {
		argv = []string{program, filepath.Join(dir, filepath.Base(example))}
	} else {
		if err := os.CopyFS(filepath.Join(dir, "ticketing"), os.DirFS(library)); err != nil {
			t.Fatal(err)
		}
		argv = []string{"env", "PYTHONPATH=" + dir, program, driver, "asyncio"}
		if filepath.Base(file) == "_runner_roles.py" {
			argv[len(argv)-1] = "threads"
		}
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(text), right); n != 1 {
		t.Fatalf("%s has %q %d times, want once", file, right, n)
	}
	changed := strings.Replace(string(text), right, wrong, 1)
	to := filepath.Join(dir, "ticketing", filepath.Base(file))
	if file == example {
		to = argv[1]
	}
	if err := os.WriteFile(to, []byte(changed), 0o600); err != nil {
		t.Fatal(err)
	}
	return argv
}
