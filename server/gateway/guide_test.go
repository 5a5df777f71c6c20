package gateway

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/manual"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// example writes a code block of the guide to a file, with other addresses.
func example(t *testing.T, language string, addresses ...string) (path string) {
	page, err := os.ReadFile("../../docs/guide/http.md")
	_, block, found := strings.Cut(string(page), "```"+language+"\n")
	block, _, _ = strings.Cut(block, "```")
	if block = strings.NewReplacer(addresses...).Replace(block); !found || !strings.Contains(block, addresses[1]) || strings.Contains(block, " 10.") {
		t.Fatalf("no %s example with the expected addresses: %v", language, err)
	}
	return writeFile(t, filepath.Join(t.TempDir(), "Lock."+language), block)
}

func TestGuideExamples(t *testing.T) {
	for language, tools := range map[string][]string{"sh": {"curl", "jq"}} {
		t.Run(language, func(t *testing.T) {
			for _, tool := range tools {
				need.Tool(t, tool)
			}
			_, c := start(t)
			cmd := exec.Command(language, example(t, language, "http://127.0.0.1:5270", c.url))
			cmd.Env = servertest.Environ()
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("the example fails: %v\n%s", err, out)
			}
			if want := "locked, token "; !strings.HasPrefix(string(out), want) {
				t.Fatalf("the example prints %q, want it to begin with %q", out, want)
			}
			if strings.Contains(string(out), "curl:") {
				t.Fatalf("the example prints %q, want no error from curl", out)
			}
			c.want("ok", "acquire", `{"key":"deploy"}`)
		})
	}
}

func TestCronRecipe(t *testing.T) {
	t.Parallel()
	for _, shell := range []string{"sh", "bash", "zsh"} {
		for _, flags := range []string{"-c", "-euc"} {
			t.Run(shell+flags, func(t *testing.T) { testCronRecipe(t, need.Tool(t, shell), flags) })
		}
	}
}

func testCronRecipe(t *testing.T, shell, flags string) {
	need.Tool(t, "curl")
	need.Tool(t, "jq")
	recipe := manual.Blocks(t, "guide/http.md", "Cron on several hosts", "sh")[0]
	s, c := start(t, "KEY_GROUPS=nightly-report")
	for _, run := range []struct {
		job, output string
		exit        int
	}{
		{"false", "", 1},
		{"echo first", "first\n", 0},
		{"echo second", "", 0},
	} {
		edits := strings.NewReplacer("http://127.0.0.1:5270", c.url, `"wait_seconds": 30`, `"wait_seconds": 0`, "./report", run.job)
		cmd := exec.Command(shell, flags, edits.Replace(recipe))
		cmd.Env = servertest.Environ()
		if out, err := cmd.CombinedOutput(); string(out) != run.output || cmd.ProcessState.ExitCode() != run.exit {
			t.Fatalf("%s: exit code %d (%v) and output %q, want %d and %q", run.job, cmd.ProcessState.ExitCode(), err, out, run.exit, run.output)
		}
	}
	if a := c.want("ok", "inspect", `{"key":"nightly-report"}`); !a.Kept || a.LeftMillis <= 250_000 {
		t.Errorf("inspect shows %+v, want a key that is kept for over 250 s", a)
	}
	host, _ := os.Hostname()
	if _, holders := s.Get("/keys"); !strings.Contains(holders, `"name": "`+host+`"`) {
		t.Errorf("the keys are %s, want a holder with the name %q", holders, host)
	}
	s.AwaitMetric(`ticketing_group_unfinished_total{group="nightly-report"}`, 1)
	s.AwaitMetric(`ticketing_group_ungranted_total{group="nightly-report",result="skipped"}`, 1)
}

// The lease covers a raised time limit, or else the job does not start.
func TestCronRecipeWithALongerLimit(t *testing.T) {
	t.Parallel()
	need.Tool(t, "curl")
	need.Tool(t, "jq")
	recipe := manual.Blocks(t, "guide/http.md", "Cron on several hosts", "sh")[0]
	const job = `sh -c 'curl -s "$0/inspect" -d "$1" | jq ".left_ms > 3610000"' $url '{"key": "nightly-report"}'`
	for maxHold, want := range map[string]struct {
		output        string
		exit, holders int
	}{"2h": {"true\n", 0, 1}, "1h": {"", 1, 0}, "0s": {"", 1, 0}} {
		_, c := start(t, "MAX_HOLD="+maxHold)
		edits := strings.NewReplacer("http://127.0.0.1:5270", c.url, "max_seconds=1800", "max_seconds=3600", "./report", job)
		cmd := exec.Command("sh", "-euc", edits.Replace(recipe))
		cmd.Env = servertest.Environ()
		stdout, stderr := servertest.StartJob(t, cmd).Exits(want.exit)
		state := c.want("ok", "inspect", `{"key":"nightly-report"}`)
		if stdout != want.output || state.Holders != want.holders {
			t.Errorf("MAX_HOLD=%s: stdout %q, stderr %q, %d holders", maxHold, stdout, stderr, state.Holders)
		}
	}
}

// For timeout, 0 means no limit, and for the shell, 03600 is octal. Either way, the job could outlive its lease.
func TestCronRecipeNeedsALimitInSeconds(t *testing.T) {
	t.Parallel()
	need.Tool(t, "curl")
	need.Tool(t, "jq")
	recipe := manual.Blocks(t, "guide/http.md", "Cron on several hosts", "sh")[0]
	_, c := start(t)
	for _, limit := range []string{"0", "03600", "1h", ""} {
		edits := strings.NewReplacer("http://127.0.0.1:5270", c.url, "max_seconds=1800", "max_seconds="+limit, "./report", "echo ran")
		cmd := exec.Command("sh", "-c", edits.Replace(recipe))
		cmd.Env = servertest.Environ()
		stdout, stderr := servertest.StartJob(t, cmd).Exits(1)
		if stdout != "" || !strings.Contains(stderr, "max_seconds must be") {
			t.Errorf("max_seconds=%s: stdout %q, stderr %q", limit, stdout, stderr)
		}
	}
}

// A child that survives the job would work beside the next host's run. This one would print, since it has the output open.
func TestCronRecipeLeavesNoChild(t *testing.T) {
	t.Parallel()
	need.Tool(t, "curl")
	need.Tool(t, "jq")
	recipe := manual.Blocks(t, "guide/http.md", "Cron on several hosts", "sh")[0]
	_, c := start(t)
	for _, exit := range []int{1, 0} {
		job := fmt.Sprintf(`sh -c 'trap "" TERM; (sleep 30; echo survived) & exit %d'`, exit)
		cmd := exec.Command("sh", "-c", strings.NewReplacer("http://127.0.0.1:5270", c.url, "./report", job).Replace(recipe))
		cmd.Env = servertest.Environ()
		out, err := cmd.CombinedOutput()
		if len(out) > 0 {
			t.Fatalf("with the job %s, the recipe prints %q, want nothing", job, out)
		}
		if got := cmd.ProcessState.ExitCode(); got != exit {
			t.Fatalf("with the job %s, the recipe's exit code is %d, want %d (error: %v)", job, got, exit, err)
		}
	}
}
