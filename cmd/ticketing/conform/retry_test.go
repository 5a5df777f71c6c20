package conform_test

import (
	"fmt"
	"path/filepath"
	"testing"

	"ticketing.example/cmd/ticketing/conform"
)

// Each client misbehaves in its first process only, so a retry would pass.
func TestOnlyMissedDeadlinesAreRetried(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		mistake string
		retried bool
	}{
		"resent acquire": {"True", false},
		"stall":          {"__import__('time').sleep(60)", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := fmt.Sprintf("not __import__('os').path.exists(%q) and open(%[1]q, 'w')", filepath.Join(t.TempDir(), "ran"))
			argv := injectBug(t, python(t), example, "if resendable:", "if resendable or "+first+" and "+c.mistake+":")
			var got conform.Outcome
			err := conform.Run(t.Context(), argv, conform.Cases()[:1], conform.Options{Parallelism: 1, Retry: true}, func(o conform.Outcome) { got = o })
			if err != nil || (got.Err == nil) != c.retried || (len(got.Retried) > 0) != c.retried {
				t.Errorf("result %v after retries for %v; Run: %v", got.Err, got.Retried, err)
			}
			t.Log(got.Err, got.Retried)
		})
	}
}
