package clustertest

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// A scheduled job skips beside any holder that may still work, and fails beside one that the leader has seen go, and that is no job.
func TestScheduledJobFailsOnlyBesideADisconnectedHolder(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	follower, api := c.Follower(c.AwaitLeader()), servertest.FreeAddr()
	stopGracefully(follower.Server)
	follower.Start("HTTP_ADDR=" + api)
	other := newClient(t, c)
	try := func(key string) error {
		ran, err := other.TryHold(t.Context(), key, func(context.Context, *client.Ticket) error { return nil }, client.Keep(time.Minute))
		if ran {
			t.Fatalf("the job has run although %s is held", key)
		}
		return err
	}
	isAlarm := func(err error) bool { return err != nil && strings.Contains(err.Error(), "has disconnected") }
	wantSkips := func(when string, keys ...string) {
		t.Helper()
		for _, key := range keys {
			c.Until("the job skips", func() bool {
				err := try(key)
				if isAlarm(err) {
					t.Fatalf("%s: %v, want a skip", when, err)
				}
				return err == nil
			})
		}
	}
	killHolder := func(key string) {
		t.Helper()
		killed := newClient(t, c)
		mustAcquire(t, killed, key, client.Lease(250*time.Second))
		wantSkips("before the holder has gone", key)
		killed.Close()
		c.Until("the job fails", func() bool { return isAlarm(try(key)) })
	}

	c.Until("the HTTP API grants a key", func() bool {
		resp, err := http.Post("http://"+api+"/v1/acquire", "application/json", strings.NewReader(`{"key": "http", "lease_seconds": 250}`))
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
	mustAcquire(t, newClient(t, c), "running", client.Lease(250*time.Second))
	stopGracefully(follower.Server)
	follower.Start()
	killHolder("first")
	wantSkips("after the HTTP caller's node has restarted", "http", "running")

	stopGracefully(c.AwaitLeader().Server)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if _, err := other.TryHold(ctx, "first", func(context.Context, *client.Ticket) error { return nil }, client.Keep(time.Minute)); err == nil {
		t.Fatal("after the leader has stopped, the job has skipped or run, want it to wait for a sign of life")
	}
	killHolder("second")
}
