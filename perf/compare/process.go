package main

import (
	"fmt"
	"os"
	"os/exec"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/servertest"
)

// process is a server that runs.
type process struct {
	*servertest.Process
	name string // in errors
	dir  string // removed at the end; empty: none
}

// launch starts a server that prints its addresses.
func launch(name string, cmd *exec.Cmd) (*process, error) {
	p, err := servertest.Launch(cmd)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return &process{Process: p, name: name}, nil
}

// stop ends the server; a server that had ended by itself is an error.
func (p *process) stop() error {
	if p.dir != "" {
		defer os.RemoveAll(p.dir)
	}
	return p.Stop(3 * time.Second)
}

// ownCPU is the CPU time of this process.
func ownCPU() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &ts); err != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}

// resident is the memory of the process in bytes, 0 if it has ended.
func (p *process) resident() int64 {
	bytes, _ := p.Resident()
	return int64(bytes)
}

// settled returns the memory once it has stayed within 0.3 % for so long, or what
// it is after eight seconds.
func (p *process) settled(still time.Duration) int64 {
	const step = 100 * time.Millisecond
	last, since := p.resident(), time.Duration(0)
	for range 80 {
		time.Sleep(step)
		now := p.resident()
		if d := max(now-last, last-now); d*333 <= now {
			if since += step; since >= still {
				return now
			}
		} else {
			since = 0
		}
		last = now
	}
	return last
}
