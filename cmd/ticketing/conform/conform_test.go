package conform_test

import (
	"strings"
	"testing"

	"ticketing.example/cmd/ticketing/conform"
	"ticketing.example/internal/test/need"
)

// check runs cases against a driver and fails the test for each that fails.
func check(t *testing.T, cases []conform.Case, driver ...string) {
	t.Helper()
	err := conform.Run(t.Context(), driver, cases, conform.Options{Parallelism: 16, Retry: true}, func(o conform.Outcome) {
		for _, err := range o.Retried {
			t.Logf("case %d was retried: %v", o.Number, err)
		}
		if o.Err != nil {
			t.Errorf("case %d, %s: %v\n\t%s", o.Number, o.Name, o.Err, strings.Join(o.Transcript, "\n\t"))
		}
		if o.Skipped != "" {
			t.Errorf("case %d, %s: the driver does not support %s", o.Number, o.Name, o.Skipped)
		}
	})
	if err != nil {
		t.Error(err)
	}
}

func TestGoClient(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	check(t, conform.Cases(), conform.GoDriver(t))
}
