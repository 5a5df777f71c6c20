package conform

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// watchLag measures for how long the machine is paused or has no idle CPU, until stop is called. It watches the whole
// machine, because a renewal depends on the holder's short-lived threads, the nodes, the balancer and nft alike.
func watchLag(t *testing.T) (stop func() time.Duration) {
	const (
		tick      = 100 * time.Millisecond
		tolerance = 50 * time.Millisecond // how late a tick may be on a machine that has enough CPU
	)
	stopping, result := make(chan struct{}), make(chan time.Duration)
	go func() {
		var total time.Duration
		last, lastIdle := time.Now(), idleTime(t)
		for running := true; running; {
			select {
			case <-time.After(tick):
			case <-stopping:
				running = false
			}
			now, idle := time.Now(), idleTime(t)
			switch took := now.Sub(last); {
			case idle == lastIdle:
				total += took
			case took > tick+tolerance:
				total += took - tick
			}
			last, lastIdle = now, idle
		}
		result <- total
	}()
	return func() time.Duration {
		close(stopping)
		return <-result
	}
}

// idleTime returns for how long the CPUs that this process may use have been idle since boot, in steps of 10 ms.
func idleTime(t *testing.T) (total time.Duration) {
	var allowed unix.CPUSet
	text, err := os.ReadFile("/proc/stat")
	if err := errors.Join(err, unix.SchedGetaffinity(0, &allowed)); err != nil {
		t.Errorf("reading the CPUs' idle time: %v", err)
	}
	_, perCPU, _ := strings.Cut(string(text), "\n") // the first line is the sum
	for line := range strings.Lines(perCPU) {
		var cpu, user, nice, system, idle, iowait int
		_, err := fmt.Sscanf(line, "cpu%d %d %d %d %d %d", &cpu, &user, &nice, &system, &idle, &iowait)
		if err == nil && allowed.IsSet(cpu) {
			total += time.Duration(idle+iowait) * 10 * time.Millisecond
		}
	}
	return total
}
