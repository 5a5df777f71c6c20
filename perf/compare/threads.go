package main

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// This file measures how the server scales with CPUs.

// measureThreads compares the settings of larger hosts (more event loops, threads or CPUs) with a single event loop.
func measureThreads(o *options, out *figures) error {
	twoThreadTargets := map[shape]float64{{64, 1}: 1.7, {16, 16}: 1.95, pipelined: 1.95}
	for _, sh := range []shape{{64, 1}, {16, 16}, pipelined} {
		all, err := compareSubjects(o, sh.work(), ticketing(1), ticketing(8), ticketing(2, "LOOP_THREADS=2"))
		if err != nil {
			return err
		}
		out.cell("`LOOPS=8`", sh.String(), all[1].relativeTo(all[0], serverCPU)).atMost(1.25)
		out.cell("`LOOPS=2 LOOP_THREADS=2`", sh.String(), all[2].relativeTo(all[0], serverCPU)).atMost(twoThreadTargets[sh])
	}
	for _, cpus := range []string{"GOMAXPROCS=16", "GOMAXPROCS=64"} {
		defaults := subject{proto: newTicketingProtocol, start: func(r *rig) (*process, error) {
			return r.launch(cpus, servertest.Command(o.binary, cpus))
		}}
		all, err := compareSubjects(o, workload{connections: 16, depth: 4, lease: 250, halfLoad: true}, ticketing(1), defaults)
		if err != nil {
			return err
		}
		out.note("CPU per pair with "+cpus+", 16×4 at half of a core", all[1].relativeTo(all[0], serverCPU)).atMost(1.2)
	}
	all, err := compete(o, saturated(1), saturated(2))
	if err == nil {
		out.note("throughput of a saturated server, two threads relative to one", all[1].relativeTo(all[0], rate)).atLeast(1.1)
	}
	return err
}

// saturation is a load that costs the client far less than the server, so that the server is the bottleneck.
// It replays prebuilt batches of try-locks on held keys, which all time out. A trial's pairs field counts
// single requests here.
type saturation struct {
	server   *process
	conns    []net.Conn
	requests [][]byte
}

const saturationBatch = 1024 // requests in one write; their replies fit into the socket buffers

func saturated(threads int) contestant {
	return func(r *rig) (load, error) {
		p, err := ticketing(2, fmt.Sprint("LOOP_THREADS=", threads)).start(r)
		if err != nil {
			return nil, err
		}
		s := &saturation{server: p}
		r.onClose(s.close)
		return s.run, s.prepare(r.size(512, 8)) // 8 in a quick run
	}
}

// prepare opens the connections, builds the batches, and sends each once, so that its keys are held.
func (s *saturation) prepare(batches int) error {
	for range 12 {
		c, err := net.Dial("tcp", s.server.Client)
		if err != nil {
			return err
		}
		s.conns = append(s.conns, c)
		if err := auth.Login(c, nil); err != nil {
			return err
		}
	}
	for range batches {
		var batch []byte
		for range saturationBatch {
			k := makeKey(rand.Uint64(), rand.Uint64(), 0)
			batch = codec.AppendAcquire(batch, 1, 0, 250, k[:]) // owner, wait, lease
		}
		s.requests = append(s.requests, batch)
		if err := exchange(s.conns[0], batch, make([]byte, saturationBatch*grantedSize), codec.OpGranted); err != nil {
			return err
		}
	}
	return nil
}

// exchange sends one batch, and checks that every reply has the op want.
func exchange(c net.Conn, requests, replies []byte, want codec.Op) error {
	_ = c.SetDeadline(time.Now().Add(servertest.Timeout))
	_, err := c.Write(requests)
	if err == nil {
		_, err = io.ReadFull(c, replies)
	}
	for at := 0; at < len(replies) && err == nil; at += len(replies) / saturationBatch {
		if codec.Op(replies[at]) != want {
			return fmt.Errorf("reply %c, want %c", replies[at], want)
		}
	}
	return err
}

func (s *saturation) run(_, d time.Duration) (*trial, error) {
	var clients sync.WaitGroup
	var done atomic.Int64
	errs, began := make([]error, len(s.conns)), time.Now()
	for i, c := range s.conns {
		clients.Go(func() {
			replies := make([]byte, saturationBatch*releasedSize) // a timeout reply has this size too
			for first := true; errs[i] == nil && (first || time.Since(began) < d); first = false {
				errs[i] = exchange(c, s.requests[rand.IntN(len(s.requests))], replies, codec.OpTimeout)
				done.Add(saturationBatch)
			}
		})
	}
	clients.Wait()
	return &trial{wall: time.Since(began), pairs: done.Load()}, errors.Join(errs...)
}

func (s *saturation) close() {
	for _, c := range s.conns {
		c.Close()
	}
}
