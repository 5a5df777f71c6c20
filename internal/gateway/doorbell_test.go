package gateway

import (
	"context"
	"log/slog"
	"net"
	"runtime"
	"testing"
	"time"

	"ticketing.example/internal/procs"
	"ticketing.example/internal/test/servertest"
)

func TestDoorbell(t *testing.T) {
	bell, err := newDoorbell()
	if err != nil {
		t.Fatal(err)
	}
	defer bell.close()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	rings, ended := make(chan struct{}, 1), make(chan struct{})
	ctx, stop := context.WithCancel(t.Context())
	go func() { bell.run(ctx, func() { rings <- struct{}{} }); close(ended) }()
	await := func(event chan struct{}, what string) {
		t.Helper()
		select {
		case <-event:
		case <-time.After(time.Minute):
			t.Fatal("no " + what)
		}
	}

	bell.watch(ln)
	caller, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer caller.Close()
	await(rings, "ring for a new connection")
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	bell.watch(conn)
	for range 2 {
		if _, err := caller.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		await(rings, "ring for input")
	}
	stop()
	await(ended, "return after the stop")
}

// Part of a request reaches no handler, so only the doorbell can ask for processors.
func TestInputAsksForProcessors(t *testing.T) {
	t.Setenv("GOMAXPROCS", "")
	defer runtime.SetDefaultGOMAXPROCS()
	processors := procs.New(1, 0)
	defer processors.Close()
	ln, err := Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() {
		ended <- New(Config{Processors: processors, Logger: slog.New(slog.DiscardHandler), Connections: MinConnections}).Serve(ctx, ln)
	}()
	defer func() { stop(); <-ended }()
	servertest.Conclusive(t, func() bool {
		conn, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for range 2 { // the first may be the listener's
			servertest.Until(func() bool { return runtime.GOMAXPROCS(0) == 1 })
			raised := servertest.Until(func() bool { _, err = conn.Write([]byte("x")); return err != nil || runtime.GOMAXPROCS(0) > 1 })
			if err != nil || !raised {
				t.Log("no processors before the connection closed:", err)
				return false
			}
		}
		return true
	})
}
