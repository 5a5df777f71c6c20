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

// measureThreads compares the configurations of larger hosts with one loop.
func measureThreads(o *options) (all []finding, err error) {
	for i, sh := range []shape{{64, 1}, {16, 16}, {16, 64}} {
		f, err := race(o, workload{connections: sh.Connections, depth: sh.Depth, lease: 250}, ticketing(1), ticketing(8), ticketing(2, "LOOP_THREADS=2"))
		if err != nil {
			return nil, err
		}
		all = append(all,
			finding{What: fmt.Sprint("`LOOPS=8`, ", sh), Value: f[1].Ratio, Bound: []float64{1.15, 1.25, 1.35}[i]},
			finding{What: fmt.Sprint("two loops on two threads, ", sh), Value: f[2].Ratio, Bound: 1.35})
	}
	for _, cpus := range []string{"GOMAXPROCS=16", "GOMAXPROCS=64"} {
		defaults := subject{proto: newTicketingProtocol, start: func(o *options) (*process, error) {
			return launch(cpus, servertest.Command(o.binary, cpus))
		}}
		f, err := race(o, workload{connections: 16, depth: 4, lease: 250, halfLoad: true}, ticketing(1), defaults)
		if err != nil {
			return nil, err
		}
		what := fmt.Sprintf("defaults with `%s`, 16×4 at %.0f %% of a core", cpus, f[0].CPU.Median*f[0].Rate.Median/1e4)
		all = append(all, finding{What: what, Value: f[1].Ratio, Bound: 1.2})
	}
	one, two := &contestant{open: openSaturation(o, 1)}, &contestant{open: openSaturation(o, 2)}
	if err := compete(o, []*contestant{one, two}); err != nil {
		return nil, err
	}
	rate := func(m slice) float64 { return float64(m.pairs) / m.wall.Seconds() }
	gain := two.each(func(i int, m slice) float64 { return rate(m) / rate(one.slices[i]) })
	return append(all, finding{What: "throughput of a saturated server, two threads relative to one", Value: gain, Bound: 1, Least: true}), nil
}

// measureCrowd compares with Redis at the limit of connections, all of them active.
func measureCrowd(o *options) ([]finding, error) {
	redis, _ := installed([]subject{{id: setDel, start: startRedis, proto: newSetDel}})
	if len(redis) == 0 {
		return nil, nil
	}
	long, connections := *o, 8192
	long.settle, long.slice = 2*o.slice, 4*o.slice // one request on each connection takes some 50 ms
	if o.quick {
		connections = 512
	}
	f, err := race(&long, workload{connections: connections, depth: 1, lease: 250}, redis[0], ticketing(8, "MAX_CONNECTIONS=8192"))
	if err != nil {
		return nil, err
	}
	return []finding{
		{What: "CPU per pair", Value: f[1].Ratio, Bound: 1},
		{What: "acquire p99", Value: spreadOf([]float64{f[1].P99 / f[0].P99}), Bound: 1},
	}, nil
}

// saturation is a load that costs its generator far less than the server: the same acquires of held
// keys again and again, whose replies are only counted. Its pairs are single requests.
type saturation struct {
	server   *process
	conns    []net.Conn
	requests [][]byte
}

const saturationBatch = 1024 // requests in one write; their replies fit into the socket buffers

func openSaturation(o *options, threads int) func() (*process, load, func(), error) {
	return func() (*process, load, func(), error) {
		p, err := ticketing(2, fmt.Sprint("LOOP_THREADS=", threads)).start(o)
		if err != nil {
			return nil, nil, nil, err
		}
		s := &saturation{server: p}
		if err := s.prepare(map[bool]int{false: 512, true: 8}[o.quick]); err != nil {
			s.close()
			return nil, nil, nil, errors.Join(err, p.stop())
		}
		return p, s, nil, nil
	}
}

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
			batch = codec.AppendAcquire(batch, 1, 0, 250, k[:])
		}
		s.requests = append(s.requests, batch)
		if err := exchange(s.conns[0], batch, make([]byte, saturationBatch*grantedSize), codec.OpGranted); err != nil {
			return err
		}
	}
	return nil
}

func exchange(c net.Conn, requests, replies []byte, want codec.Op) error {
	_ = c.SetDeadline(time.Now().Add(servertest.Patience))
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

func (s *saturation) run(_, d time.Duration) (slice, error) {
	var clients sync.WaitGroup
	var done atomic.Int64
	errs, began := make([]error, len(s.conns)), time.Now()
	for i, c := range s.conns {
		clients.Go(func() {
			replies := make([]byte, saturationBatch*releasedSize)
			for first := true; errs[i] == nil && (first || time.Since(began) < d); first = false {
				errs[i] = exchange(c, s.requests[rand.IntN(len(s.requests))], replies, codec.OpTimeout)
				done.Add(saturationBatch)
			}
		})
	}
	clients.Wait()
	return slice{wall: time.Since(began), pairs: done.Load()}, errors.Join(errs...)
}

func (s *saturation) latencies() *histogram { return new(histogram) }

func (s *saturation) close() {
	for _, c := range s.conns {
		c.Close()
	}
}
