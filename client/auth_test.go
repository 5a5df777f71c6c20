package client_test

import (
	"errors"
	"strings"
	"testing"

	"ticketing.example/client"
)

var secret = []byte("a secret")

func withSecret(cfg *client.Config) { cfg.Secret = secret }

// wantRefused wants the clear error of a server that will never do.
func wantRefused(t *testing.T, r *rig, text string) {
	t.Helper()
	res := r.acquire(r.ctx, "k", client.Wait(30*sec))
	wantError(t, res.err, client.ErrUnavailable, client.ClassNotExecuted)
	var h *client.HandshakeError
	if !errors.As(res.err, &h) || !strings.Contains(res.err.Error(), text) {
		t.Fatalf("error is %v, want a HandshakeError that says %q", res.err, text)
	}
}

func TestClient_4_Authentication(t *testing.T) {
	bubble(t, withSecret, func(r *rig) {
		if err := r.srv.Secret([]byte("the old one"), secret); err != nil {
			t.Fatal(err)
		}
		if err := r.must("k").Release(r.ctx); err != nil {
			t.Fatal(err)
		}
		wantAt(t, r.since(), 0)
	})
}

func TestClient_4_ASecretOnOneSideIsAClearErrorAtOnce(t *testing.T) {
	at := func(t *testing.T, r *rig, text string) {
		t.Helper()
		wantRefused(t, r, text)
		wantAt(t, r.since(), 0)
		if n := len(r.srv.Frames()); n != 0 {
			t.Fatal("a request was sent before the handshake")
		}
	}
	bubble(t, withSecret, func(r *rig) { at(t, r, "a secret is configured and the server has none") })
	bubble(t, nil, func(r *rig) {
		if err := r.srv.Secret(secret); err != nil {
			t.Fatal(err)
		}
		at(t, r, "the server requires a secret and none is configured")
		// A release is told as well, and is never taken for success.
		err := r.c.Release(r.ctx, "k", 7)
		wantError(t, err, client.ErrIndeterminate, client.ClassIndeterminate)
		wantError(t, err, client.ErrUnavailable, client.ClassIndeterminate)
	})
	for _, change := range []func(*client.Config){withSecret, nil} {
		for _, line := range []string{"Hello\n", "C SHA-256 aaaaaaaa\n", strings.Repeat("x", 300), "\n"} {
			bubble(t, change, func(r *rig) {
				r.srv.Greeting(line)
				at(t, r, "is not a greeting")
			})
		}
	}
}

func TestClient_4_AWrongSecretIsAClearError(t *testing.T) {
	bubble(t, withSecret, func(r *rig) {
		if err := r.srv.Secret([]byte("another")); err != nil {
			t.Fatal(err)
		}
		res := r.acquire(r.ctx, "k", client.Wait(30*sec))
		wantError(t, res.err, client.ErrUnavailable, client.ClassNotExecuted)
		var said client.ServerError
		if !errors.As(res.err, &said) || said.Reason != "auth_failed" {
			t.Fatal(res.err)
		}
		if r.since() > 2*sec {
			t.Fatalf("it took %v", r.since())
		}
	})
	bubble(t, withSecret, func(r *rig) { // a rotation is waited out
		if err := r.srv.Secret([]byte("another")); err != nil {
			t.Fatal(err)
		}
		ch := r.call(r.ctx, "k")
		r.at(100 * ms)
		pending(t, ch)
		if err := r.srv.Secret(secret); err != nil {
			t.Fatal(err)
		}
		if res := <-ch; res.err != nil {
			t.Fatal(res.err)
		}
	})
}

func TestClient_4_ASilentServerIsCutOff(t *testing.T) {
	for _, change := range []func(*client.Config){withSecret, nil} {
		for _, greeting := range []string{"", "SHA-256 aaaa"} { // also when the server dies inside its line
			bubble(t, change, func(r *rig) {
				r.srv.Greeting(greeting)
				res := r.acquire(r.ctx, "k", client.Wait(5*sec))
				wantError(t, res.err, client.ErrUnavailable, client.ClassNotExecuted)
				wantAt(t, res.at, 5*sec)
				if !strings.Contains(res.err.Error(), "the server sends no greeting") {
					t.Fatal(res.err)
				}
				r.at(10 * sec)
				r.wantOpen(0)
			})
		}
	}
}
