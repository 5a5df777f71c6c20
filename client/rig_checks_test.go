package client_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// This file has the rig's assertions, and its views of what the servers have received. Those that look at a server or a
// running call first wait until all other goroutines are blocked, which takes no virtual time.

// wantReturned checks that a started call has returned by now, and returns its result.
func wantReturned[T any](t testing.TB, ch <-chan T) T {
	t.Helper()
	synctest.Wait()
	select {
	case v := <-ch:
		return v
	default:
		t.Fatal("the call has not returned")
		panic("unreachable")
	}
}

// wantStillBlocked checks that a started call has not returned yet.
func wantStillBlocked[T any](t testing.TB, ch <-chan T) {
	t.Helper()
	synctest.Wait()
	select {
	case v := <-ch:
		t.Fatalf("the call has returned early: %v", v)
	default:
	}
}

// wantError checks that err wraps sentinel, and has this class and no other.
func wantError(t testing.TB, err, sentinel error, class client.Class) {
	t.Helper()
	if !errors.Is(err, sentinel) {
		t.Fatalf("error is %v, want %v", err, sentinel)
	}
	if got := client.ClassOf(err); got != class {
		t.Fatalf("class of %v is %v, want %v", err, got, class)
	}
	for c, marker := range map[client.Class]error{
		client.ClassNotGranted:    client.ErrNotGranted,
		client.ClassNotExecuted:   client.ErrNotExecuted,
		client.ClassIndeterminate: client.ErrIndeterminate,
	} {
		if errors.Is(err, marker) != (c == class) {
			t.Fatalf("error %v of class %v: errors.Is(%v) is %v", err, class, marker, c != class)
		}
	}
}

// wantDuration checks that got is exactly want, which virtual time makes possible.
func wantDuration(t testing.TB, got, want time.Duration) {
	t.Helper()
	if got != want {
		t.Fatalf("it ended after %v, want %v", got, want)
	}
}

// wantWithinBackoffOf checks that got is want, or later by at most the shortest backoff of a reconnect.
func wantWithinBackoffOf(t testing.TB, got, want time.Duration) {
	t.Helper()
	if got < want || got > want+client.BackoffMin {
		t.Fatalf("it ended after %v, want %v or soon after", got, want)
	}
}

// wantOpenConns checks that a:1 has n open connections.
func (r *rig) wantOpenConns(n int) {
	r.Helper()
	synctest.Wait()
	if got := r.srv.Open(); got != n {
		r.Fatalf("%d connections are open, want %d", got, n)
	}
}

// wantTotalConns checks that a:1 has had n connections, open or closed.
func (r *rig) wantTotalConns(n int) {
	r.Helper()
	synctest.Wait()
	if got := len(r.srv.Conns()); got != n {
		r.Fatalf("%d connections were made, want %d", got, n)
	}
}

// receivedFrames returns the requests with this op that a:1 has received.
func (r *rig) receivedFrames(op codec.Op) []scripted.Frame {
	synctest.Wait()
	var got []scripted.Frame
	for _, f := range r.srv.Frames() {
		if f.Op == op {
			got = append(got, f)
		}
	}
	return got
}

// wantCancelled checks that a:1 has received a cancel of its first acquire, on the connection of that acquire.
func (r *rig) wantCancelled() {
	r.Helper()
	acquire, cancels := r.receivedFrames(codec.OpAcquire)[0], r.receivedFrames(codec.OpCancel)
	if len(cancels) == 0 || cancels[0].ID != acquire.ID || cancels[0].Conn != acquire.Conn {
		r.Fatalf("the cancels are %+v, want one behind the acquire %+v", cancels, acquire)
	}
}

// acquiresAtSrvB returns the acquires that b:1 has received.
func (r *rig) acquiresAtSrvB() []scripted.Frame {
	synctest.Wait()
	var got []scripted.Frame
	for _, f := range r.srvB.Frames() {
		if f.Op == codec.OpAcquire {
			got = append(got, f)
		}
	}
	return got
}

// receivedReleases returns "key=token" for each release that a:1 has received, except for probes.
func (r *rig) receivedReleases() []string {
	var got []string
	for _, f := range r.receivedFrames(codec.OpRelease) {
		if f.ID != 0 {
			got = append(got, fmt.Sprintf("%s=%d", f.Key, f.ID))
		}
	}
	return got
}

// probeTimes returns when a:1 received probes for the key, since the rig's start.
func (r *rig) probeTimes(key string) []time.Duration {
	var got []time.Duration
	for _, f := range r.receivedFrames(codec.OpRelease) {
		if f.ID == 0 && f.Key == key {
			got = append(got, f.At.Sub(r.start))
		}
	}
	return got
}

// receivedExtensions returns when a:1 received lease extensions, and for how many seconds.
func (r *rig) receivedExtensions() (at []time.Duration, seconds []uint32) {
	for _, f := range r.receivedFrames(codec.OpExtend) {
		at, seconds = append(at, f.At.Sub(r.start)), append(seconds, f.Seconds)
	}
	return at, seconds
}
