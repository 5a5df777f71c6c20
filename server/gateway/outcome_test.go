package gateway

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/internal/base/connlimit"
	"ticketing.example/internal/test/servertest"
)

func TestOnlyASentRequestIsIndeterminate(t *testing.T) {
	for _, route := range []string{"/v1/release", "/v1/extend"} {
		for sent, want := range map[bool]string{false: "unavailable", true: "indeterminate"} {
			synctest.Test(t, func(t *testing.T) {
				leader := scripted.New()
				defer leader.Close()
				alive, kill := context.WithCancel(t.Context())
				defer kill()
				leader.Otherwise(scripted.Choose(func(scripted.Frame) scripted.Order {
					if alive.Err() != nil {
						return scripted.CutAfter()
					}
					return scripted.Honest()
				}))
				locks, err := client.New(client.Config{Addrs: []string{"leader:1"}, Sessions: 1,
					DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
						if alive.Err() != nil {
							return nil, errors.New("no leader is known")
						}
						return leader.DialContext(ctx, network, addr)
					}})
				if err != nil {
					t.Fatal(err)
				}
				defer locks.Close()
				ticket, err := locks.Acquire(t.Context(), "k", 0)
				if err != nil {
					t.Fatal(err)
				}
				kill()
				if !sent {
					leader.Close()
					synctest.Wait()
				}
				err = operations[route].run(&Gateway{locks: locks}, httptest.NewRecorder(), httptest.NewRequest("POST", route, nil),
					&request{keys: []string{"k"}, token: ticket.Token(), leaseSeconds: 30})
				if err == nil || problemOf(err).Code != want {
					t.Errorf("%s, sent=%v: %v, want %s", route, sent, err, want)
				}
			})
		}
	}
}

// The request's context is still live here, as it is until net/http has read the EOF.
func TestGrantForAClosedConnectionIsReleased(t *testing.T) {
	s, c := start(t)
	locks, err := client.New(client.Config{Addrs: []string{s.Client}})
	if err != nil {
		t.Fatal(err)
	}
	defer locks.Close()
	ln, err := net.Listen("tcp", servertest.FreeAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	peer, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	peer.Close()
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	io.Copy(io.Discard, conn)

	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(connlimit.ConnContext(t.Context(), conn), "POST", "/", nil)
	if err := (&Gateway{locks: locks}).acquire(w, r, &request{keys: []string{"k"}}); err == nil || w.Body.Len() > 0 {
		t.Errorf("answered %q, %v", w.Body, err)
	}
	c.want("ok", "acquire", `{"key":"k"}`)
}
