package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// attack is what a hostile client does: it sends releases as fast as it can.
type attack struct {
	title  string
	flood  time.Duration // then the connection stays as it is, and the next one floods
	reads  bool          // all replies; otherwise none
	closes bool          // its sending side, after the flood
}

var attacks = []attack{
	{"floods for 0.1 s, reads all and stays idle, again and again", 100 * time.Millisecond, true, false},
	{"floods for 0.15 s, half-closes and reads nothing, again and again", 150 * time.Millisecond, false, true},
	{"floods and reads nothing", time.Hour, false, false},
}

// measureAttacks compares the latency of 16 modest clients while their server is attacked with that
// while another server is: the attacker uses the CPUs in both cases.
func measureAttacks(o *options, out *figures) error {
	long := o.longer(3)
	long.starts = 1
	for _, a := range attacks {
		all, err := compete(long, a.beside(true), a.beside(false))
		if err != nil {
			return fmt.Errorf("%s: %w", a.title, err)
		}
		ratio := all[0].latencyMillis(.99).Median / all[1].latencyMillis(.99).Median
		out.note("p99 while a client "+a.title+", relative to an attack on another server", spreadOf(ratio)).atMost(2)
	}
	return nil
}

// beside returns modest clients, during whose turns their own server is attacked, or another.
func (a *attack) beside(own bool) contestant {
	return func(r *rig) (load, error) {
		s := ticketing(1)
		target, err := s.start(r)
		if err != nil {
			return nil, err
		}
		var modest load
		if w := (shape{16, 1}).work(); own {
			modest, err = r.generate(target, s, w)
		} else {
			modest, err = s.under(w)(r)
		}
		return func(settle, d time.Duration) (*turn, error) {
			over, ended := make(chan struct{}), make(chan error, 1)
			go func() { ended <- a.run(target.Client, over) }()
			t, err := modest(settle, d)
			close(over)
			return t, errors.Join(err, <-ended)
		}, err
	}
}

// run attacks until over is closed, by one connection after another.
func (a *attack) run(addr string, over <-chan struct{}) error {
	block := make([]byte, 0, 64<<10)
	for i := uint64(1); len(block) < 60<<10; i++ {
		block = codec.AppendRelease(block, i, "greedy")
	}
	var readers sync.WaitGroup
	defer readers.Wait()
	for {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			defer conn.Close()
			err = auth.Login(conn, nil)
		}
		if err != nil {
			return fmt.Errorf("attacking: %w", err)
		}
		if a.reads {
			readers.Go(func() { _, _ = io.Copy(io.Discard, conn) })
		}
		flooded := make(chan struct{})
		go func() {
			defer close(flooded)
			_ = conn.SetWriteDeadline(time.Now().Add(a.flood))
			for {
				if _, err := conn.Write(block); err != nil {
					return // it has flooded for long enough, or is disconnected
				}
			}
		}()
		select {
		case <-flooded:
		case <-over:
			conn.Close()
			<-flooded
			return nil
		}
		if a.closes {
			_ = conn.(*net.TCPConn).CloseWrite()
		}
	}
}
