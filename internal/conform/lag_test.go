package conform

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// watchLag measures how long the machine holds a driver up, until stop is called. It adds up two signs: this process's
// timers are late if the whole machine pauses, and the driver waits for a CPU if the machine is crowded.
func watchLag(d *driver) (stop func() time.Duration) {
	const (
		tick      = 100 * time.Millisecond
		tolerance = 50 * time.Millisecond // how late a tick may be on a machine that has enough CPU
	)
	waitedBefore := cpuWait(d.cmd.Process.Pid)
	stopping, result := make(chan struct{}), make(chan time.Duration)
	go func() {
		var total time.Duration
		for running := true; running; {
			due := time.Now().Add(tick)
			select {
			case <-time.After(tick):
			case <-stopping:
				running = false
			}
			if late := time.Since(due); late > tolerance {
				total += late
			}
		}
		result <- total
	}()
	return func() time.Duration {
		close(stopping)
		return <-result + max(0, cpuWait(d.cmd.Process.Pid)-waitedBefore)
	}
}

// cpuWait returns for how long the threads of a process have waited for a CPU. A thread that has exited no longer counts.
func cpuWait(pid int) (total time.Duration) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid)) // the pattern is valid
	for _, file := range files {
		text, _ := os.ReadFile(file) // empty if the thread has just exited
		var ran, waited time.Duration
		if _, err := fmt.Sscan(string(text), &ran, &waited); err == nil {
			total += waited
		}
	}
	return total
}
