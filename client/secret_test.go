package client_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
)

// The conformance kit tests secret files.

// mustReconnectAndLock cuts the connections, and takes a lock over a new one.
func (r *rig) mustReconnectAndLock() {
	r.Helper()
	for _, c := range r.srv.Conns() {
		c.Cut()
	}
	synctest.Wait()
	if err := r.mustAcquire("k").Release(r.ctx); err != nil {
		r.Fatal(err)
	}
}

// withSecretFunc runs f with a server and a client whose secret is "old". Later calls of SecretFunc go to later.
func withSecretFunc(t *testing.T, later func(context.Context, *rig) ([]byte, error), f func(*rig)) (log string) {
	var current atomic.Pointer[rig]
	var out strings.Builder
	inVirtualTime(t, func(cfg *client.Config) {
		cfg.Logger = slog.New(slog.NewTextHandler(&out, nil))
		cfg.SecretFunc = func(ctx context.Context) ([]byte, error) {
			if r := current.Load(); r != nil {
				return later(ctx, r)
			}
			return []byte("old"), nil
		}
	}, func(r *rig) {
		r.srv.Secret([]byte("old"))
		current.Store(r)
		f(r)
	})
	return out.String()
}

func TestClient_4_1_ABrokenSecretFuncWarnsOnce(t *testing.T) {
	for name, later := range map[string]func(context.Context, *rig) ([]byte, error){
		"fails":  func(context.Context, *rig) ([]byte, error) { return []byte("x"), errors.New("sealed") },
		"empty":  func(context.Context, *rig) ([]byte, error) { return nil, nil },
		"panics": func(context.Context, *rig) ([]byte, error) { panic("sealed") },
		"blocks": func(ctx context.Context, _ *rig) ([]byte, error) { <-ctx.Done(); return nil, ctx.Err() },
		"calls the client": func(ctx context.Context, r *rig) ([]byte, error) {
			_, err := r.client.Acquire(ctx, "other", 0)
			return nil, err
		},
	} {
		log := withSecretFunc(t, later, func(r *rig) {
			for range 3 {
				r.mustReconnectAndLock()
			}
		})
		if strings.Count(log, "using the last one") != 1 {
			t.Errorf("%s: want one warning:\n%s", name, log)
		}
	}
}

func TestClient_4_1_ASlowSecretFuncServesALaterConnection(t *testing.T) {
	withSecretFunc(t, func(context.Context, *rig) ([]byte, error) {
		time.Sleep(4 * sec)
		return []byte("new\n"), nil
	}, func(r *rig) {
		r.srv.Secret([]byte("new"))
		r.mustReconnectAndLock()
		time.Sleep(4 * sec) // for the last call
	})
}

func TestClient_4_1_NewNeedsOneWorkingSecret(t *testing.T) {
	sealed := func(context.Context) ([]byte, error) { return nil, errors.New("sealed") }
	for want, cfg := range map[string]client.Config{
		"Config.SecretFunc: sealed": {SecretFunc: sealed},
		"no secret":                 {SecretFunc: func(context.Context) ([]byte, error) { return nil, nil }},
		"exclude each other":        {Secret: testSecret, SecretFunc: sealed},
		"set only one":              {SecretFile: "f", SecretFunc: sealed},
	} {
		cfg.Addrs = []string{"a:1"}
		if _, err := client.New(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestClient_4_1_ASuccessorIsFoundWithTheAcceptedSecret(t *testing.T) {
	var early atomic.Bool
	inVirtualTime(t, func(cfg *client.Config) {
		cfg.Addrs = []string{"a:1", "b:1"}
		cfg.SecretFunc = func(context.Context) ([]byte, error) {
			if early.Load() {
				return []byte("unknown to the servers"), nil
			}
			return testSecret, nil
		}
	}, func(r *rig) {
		for _, srv := range r.servers {
			srv.Secret(testSecret)
		}
		r.srv.Script(scripted.Honest(), scripted.Hang())
		r.mustAcquire("first")
		early.Store(true)
		if err := r.client.Hold(r.ctx, "k", noWork, client.Wait(time.Hour)); err != nil || r.elapsed() > 5*sec {
			r.Fatalf("after %v: %v; want a grant long before the silent leader counts as hung", r.elapsed(), err)
		}
		if len(r.acquiresAtSrvB()) == 0 {
			r.Error("the successor has seen no acquire")
		}
	})
}
