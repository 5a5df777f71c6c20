package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// measureLateness measures how late the server's timers fire. Every millisecond it starts one lease and one
// wait, which should expire and time out one second later.
func measureLateness(o *options, out *figures) error {
	return o.withRig(func(r *rig) error {
		p, err := ticketing(1).start(r)
		if err != nil {
			return err
		}
		leases, waits, err := sampleLateness(p, o.size(2000, 300))
		if err != nil {
			return err
		}
		for _, timer := range []struct {
			row  string
			late []time.Duration
		}{
			{"a lease expires, until the next waiter has its grant", leases},
			{"a wait times out, until the caller is told", waits},
		} {
			row, late := timer.row, timer.late
			slices.Sort(late)
			at := func(q float64) spread { return spreadOf(micros(int64(late[int(q*float64(len(late)-1))]))) }
			out.cell(row, "least, µs", at(0)).atLeast(0)
			out.cell(row, "p50, µs", at(.5)).atMost(500)
			out.cell(row, "p99, µs", at(.99)).atMost(2200)
		}
		return nil
	})
}

// The owner ID of each acquire has one of these roles in its two low bits, and the sample's number in the rest.
const (
	roleHolder    = iota // holds a key with a lease of one second
	roleSuccessor        // waits for that key until the lease expires
	roleTimeout          // waits one second for the blocker's key, and times out
	roleBlocker          // holds the key "kept" throughout
)

// sampleLateness returns the lateness of n lease expiries and n wait timeouts. The values are upper bounds,
// because they count from before the request was written.
func sampleLateness(p *process, n int) (leases, waits []time.Duration, err error) {
	conn, err := net.Dial("tcp", p.Client)
	if err != nil {
		return nil, nil, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(20*time.Second + time.Duration(n)*2*time.Millisecond)); err != nil {
		return nil, nil, err
	}
	if err := auth.Login(conn, nil); err != nil {
		return nil, nil, err
	}
	const second = 1 // waits and leases are in seconds
	sent := make([]time.Time, n)
	written := make(chan error, 1)
	go func() {
		_, err := conn.Write(codec.AppendAcquire(nil, roleBlocker, 0, 250, "kept"))
		for i := 0; i < n && err == nil; i++ {
			owner, key := uint64(i)<<2, fmt.Sprint("lease-", i)
			sent[i] = time.Now()
			var b []byte
			b = codec.AppendAcquire(b, owner+roleHolder, 0, second, key)
			b = codec.AppendAcquire(b, owner|roleSuccessor, 10, second, key)
			b = codec.AppendAcquire(b, owner|roleTimeout, second, 30, "kept")
			_, err = conn.Write(b)
			time.Sleep(time.Millisecond)
		}
		written <- err
	}()
	in := bufio.NewReader(conn)
	for len(leases) < n || len(waits) < n {
		op, owner, err := readOutcome(in)
		if err != nil {
			return nil, nil, fmt.Errorf("%d leases and %d waits have ended: %w", len(leases), len(waits), err)
		}
		late := time.Since(sent[min(owner>>2, uint64(n-1))]) - second*time.Second
		switch role := owner & 3; {
		case op == codec.OpGranted && role == roleSuccessor:
			leases = append(leases, late)
		case op == codec.OpTimeout && role == roleTimeout:
			waits = append(waits, late)
		case op == codec.OpGranted && (role == roleHolder || role == roleBlocker):
		default:
			return nil, nil, fmt.Errorf("an unexpected %c of owner %d", op, owner)
		}
	}
	return leases, waits, <-written
}

// readOutcome reads the reply to an acquire: a grant or a timeout.
func readOutcome(in *bufio.Reader) (op codec.Op, owner uint64, err error) {
	var head [17]byte // op, token (only in a grant), owner
	if _, err := io.ReadFull(in, head[:9]); err != nil {
		return 0, 0, err
	}
	op, owner = codec.Op(head[0]), binary.BigEndian.Uint64(head[1:])
	if op == codec.OpGranted {
		if _, err := io.ReadFull(in, head[9:]); err != nil {
			return 0, 0, err
		}
		owner = binary.BigEndian.Uint64(head[9:])
	}
	_, err = in.ReadSlice('\n')
	return op, owner, err
}
