package servertest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Footprint is the resources that a process uses.
type Footprint struct {
	Goroutines, Files int
	Heap, Resident    int // bytes
}

func (f Footprint) String() string {
	return fmt.Sprintf("%d goroutines, %d files, %d KiB of heap, %d KiB resident", f.Goroutines, f.Files, f.Heap>>10, f.Resident>>10)
}

// Footprint measures the server after a garbage collection.
func (p *Process) Footprint() (f Footprint, err error) {
	if _, _, err := p.Fetch("/debug/pprof/heap?gc=1"); err != nil {
		return f, err
	}
	m, err := p.ReadMetrics()
	if err != nil {
		return f, err
	}
	f.Goroutines, f.Heap = int(m["go_goroutines"]), int(m["go_memstats_heap_inuse_bytes"])
	files, err1 := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.Pid()))
	f.Files = len(files)
	resident, err2 := p.Resident()
	f.Resident = resident
	return f, errors.Join(err1, err2)
}

// Resident returns the resident memory of the process, in bytes.
func (p *Process) Resident() (bytes int, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid()))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(status), "\nVmRSS:")
	_, err = fmt.Sscan(rest, &bytes)
	return bytes << 10, err
}

// Threads returns the number of threads of the process.
func (p *Process) Threads() int {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", p.Pid())) // none after its exit
	return len(threads)
}

// Sockets returns the number of open sockets of the process.
func (p *Process) Sockets() (sockets int) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.Pid())) // the pattern is valid
	for _, file := range files {
		if target, _ := os.Readlink(file); strings.HasPrefix(target, "socket:") {
			sockets++
		}
	}
	return sockets
}

// CPU returns the CPU time of all threads of the process, including those that have exited.
func (p *Process) CPU() time.Duration {
	var ts unix.Timespec
	clock := int32(^p.Pid()<<3 | 2) // the clock ID that clock_getcpuclockid computes
	if err := unix.ClockGettime(clock, &ts); err != nil {
		return 0 // the process has exited
	}
	return time.Duration(ts.Nano())
}
