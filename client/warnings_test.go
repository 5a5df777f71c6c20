package client_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
)

// A wait that is not less than Keep repeats a job. With a limit it is a rate limit, whose callers are all meant to work.
func TestALongWaitWithKeepWarnsUnlessALimitIsGiven(t *testing.T) {
	for _, tc := range []struct {
		name        string
		options     []client.Option
		wantWarning bool
	}{
		{"no limit", nil, true},
		{"shared", []client.Option{client.Shared()}, true},
		{"limit of 1", []client.Option{client.Limit(1)}, false},
		{"limit of 5", []client.Option{client.Limit(5)}, false},
	} {
		var log bytes.Buffer
		withLog := func(cfg *client.Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
		inVirtualTime(t, withLog, func(r *rig) {
			r.srv.MaxHold(time.Hour)
			options := append(tc.options, client.Keep(time.Minute), client.Wait(10*time.Minute))
			if err := r.client.Hold(r.ctx, "k", noWork, options...); err != nil {
				r.Fatal(err)
			}
		})
		if warned := strings.Contains(log.String(), "will do the work again"); warned != tc.wantWarning {
			t.Errorf("%s: warned is %v, want %v; the log is %q", tc.name, warned, tc.wantWarning, log.String())
		}
	}
}
