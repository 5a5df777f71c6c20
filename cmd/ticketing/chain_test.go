package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// Two HTTP callers deadlock, and so do two clients. Only the clients can be told apart.
func TestKeysShowsAPossibleDeadlock(t *testing.T) {
	t.Parallel()
	httpAddr := servertest.FreeAddr()
	s := servertest.Start(t, "MAX_HOLD=1h", "HTTP_ADDR="+httpAddr)
	acquireOverHTTP := func(key string) {
		body := strings.NewReader(fmt.Sprintf(`{"key": %q, "wait_seconds": 200, "lease_seconds": 250}`, key))
		request, _ := http.NewRequestWithContext(t.Context(), "POST", "http://"+httpAddr+"/v1/acquire", body)
		request.Header.Set("Content-Type", "application/json")
		if response, err := http.DefaultClient.Do(request); err == nil {
			response.Body.Close()
		}
	}
	for _, key := range []string{"http-1", "http-2"} {
		acquireOverHTTP(key)
		go acquireOverHTTP(key)
	}
	s.AwaitMetric("ticketing_waiters", 2)

	var bothHold sync.WaitGroup
	bothHold.Add(2)
	for outer, inner := range map[string]string{"a": "b", "b": "a"} {
		locks, err := client.New(client.Config{Addrs: []string{s.Client}, Name: "worker-" + outer})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { locks.Close() })
		go locks.Hold(t.Context(), outer, func(ctx context.Context, _ *client.Ticket) error {
			bothHold.Done()
			bothHold.Wait()
			return locks.Hold(ctx, inner, func(context.Context, *client.Ticket) error { return nil }, client.Wait(time.Hour))
		})
	}
	awaitOutput(t, s, `^a is held by worker-a .*
  that process also waits for b, held for \S+ by worker-b .*
    that process also waits for a, held for \S+ by worker-a .*
  these waits form a cycle: a possible deadlock
`, "keys", "a")
	if out := servertest.Run(t, 0, "keys", "http-1", "--admin-addr="+s.Admin); !strings.Contains(out, "via HTTP\n\n") {
		t.Errorf("all HTTP callers pass for one process:\n%s", out)
	}
}
