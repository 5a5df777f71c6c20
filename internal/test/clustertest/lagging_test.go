package clustertest

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// BenchmarkLaggingFollower measures what a follower with a slow disk reads while it catches up and
// a client polls a held key. Use -benchtime 2x.
func BenchmarkLaggingFollower(b *testing.B) {
	missed, polling := 12_000, 4*time.Second
	if servertest.SmokeRun() {
		missed, polling = 100, 100*time.Millisecond
	}
	for b.Loop() {
		c := servertest.NewCluster(b, 3)
		n := c.Follower(c.StartAll())
		others := slices.DeleteFunc(slices.Clone(c.Nodes), func(o *servertest.Node) bool { return o == n })
		locks, err := client.New(client.Config{Addrs: []string{others[0].ClientAddr(), others[1].ClientAddr()}})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { locks.Close() })
		try := func(i int) error {
			_, err := locks.Acquire(b.Context(), fmt.Sprint(i), 0, client.Wait(0), client.Lease(250*time.Second))
			return err
		}
		n.Kill()
		for i := range missed {
			c.Until("the key is held", func() bool { // an election may leave the first outcome unknown
				err := try(i)
				return err == nil || errors.Is(err, client.ErrNotGranted)
			})
		}
		// Nothing must arrive before the disk is slow.
		servertest.Pause(b, others[0].Pid(), others[1].Pid())
		end, err := n.Start().SlowDisk(time.Second)
		need.Require(b, err)
		before, polls := bytesRead(b, n.Pid()), 0
		for _, o := range others {
			o.Signal(syscall.SIGCONT)
		}
		for began := time.Now(); time.Since(began) < polling; polls++ {
			_ = try(0)
		}
		b.ReportMetric(float64(bytesRead(b, n.Pid())-before)/1e6, "MB")
		b.ReportMetric(float64(polls), "polls")
		end()
	}
}

func bytesRead(b *testing.B, pid int) (n int) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	need.Require(b, err)
	if _, err := fmt.Sscanf(string(text), "rchar: %d", &n); err != nil {
		b.Fatal(err)
	}
	return n
}
