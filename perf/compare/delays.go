package main

import (
	"io"
	"net"
	"os/exec"
	"time"

	"ticketing.example/internal/test/servertest"
)

// This file injects the delays of a network and of disks into the clusters of a rig.

// delays are added to what this machine takes. The zero value adds none.
type delays struct {
	roundTrip time.Duration // between two nodes, and between a caller and a node
	sync      time.Duration
}

// usualZones resemble the zones of one cloud region, with network disks.
var usualZones = delays{roundTrip: time.Millisecond, sync: 2 * time.Millisecond}

type nodeAddrs struct{ client, peer string }

// listenAddrs returns where a node must listen to be reached at these addresses. That is behind relays, if round trips are delayed.
func (r *rig) listenAddrs(client, peer string) (nodeAddrs, error) {
	if r.injected.roundTrip == 0 {
		return nodeAddrs{client, peer}, nil
	}
	behind := nodeAddrs{servertest.FreeAddr(), servertest.FreeAddr()}
	if err := r.startRelay(client, behind.client); err != nil {
		return nodeAddrs{}, err
	}
	return behind, r.startRelay(peer, behind.peer)
}

func (r *rig) startRelay(from, to string) error {
	l, err := net.Listen("tcp", from)
	if err != nil {
		return err
	}
	route := servertest.Route{Addr: to, Delay: r.injected.roundTrip / 2}
	r.onClose(servertest.StartRelay(l, func(int) servertest.Route { return route }))
	return nil
}

func (r *rig) withSyncDelay(cmd *exec.Cmd) *exec.Cmd {
	if r.injected.sync == 0 {
		return cmd
	}
	return servertest.WithSlowDisk(cmd, r.injected.sync)
}

// bareRelay is a library for one caller, whose pair is the echo of one byte through a relay.
func bareRelay(r *rig) (func() (pairFunc, error), error) {
	echo, err := net.Listen("tcp", servertest.FreeAddr())
	if err != nil {
		return nil, err
	}
	r.onClose(func() { echo.Close() })
	go func() {
		if conn, err := echo.Accept(); err == nil {
			defer conn.Close()
			_, _ = io.Copy(conn, conn) // the caller reports a failure
		}
	}()
	addr := servertest.FreeAddr()
	if err := r.startRelay(addr, echo.Addr().String()); err != nil {
		return nil, err
	}
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	r.onClose(func() { conn.Close() })
	message := make([]byte, 1)
	pair := func(_ string, granted func()) error {
		if _, err := conn.Write(message); err != nil {
			return err
		}
		_, err := conn.Read(message)
		granted()
		return err
	}
	return func() (pairFunc, error) { return pair, nil }, nil
}
