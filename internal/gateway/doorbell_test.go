package gateway

import (
	"context"
	"net"
	"testing"
	"time"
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
