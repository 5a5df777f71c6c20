package main

import (
	"errors"
	"testing"

	"ticketing.example/internal/api"
)

func TestInitReportsTheLastKnownCauseAtItsTimeout(t *testing.T) {
	var (
		waiting error = &api.Refusal{Answer: api.Answer{Error: "n3 cannot be reached", Waiting: true}}
		cut     error = &api.Refusal{Answer: api.Answer{Error: "no answer", Unknown: true}}
		down    error = &api.ConnectError{}
	)
	for name, c := range map[string]struct {
		previous, last error
		wantPrevious   bool
	}{
		"the node has answered":     {waiting, cut, true},
		"the node is still down":    {down, &api.ConnectError{}, true},
		"the node has just started": {down, cut, false},
	} {
		if got := errors.Is(new(clusterInitCmd).timeoutError(c.previous, c.last), c.previous); got != c.wantPrevious {
			t.Errorf("%s: the error is that of the previous order: %v, want %v", name, got, c.wantPrevious)
		}
	}
}
