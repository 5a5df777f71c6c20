package clustertest

import (
	"bufio"
	"cmp"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/failover"
	"ticketing.example/internal/base/timeconv"
	"ticketing.example/internal/test/servertest"
)

var (
	stormSize    = flag.Int("clients", 4500, "number of clients in BenchmarkReconnectStorm; each needs up to three file descriptors")
	stormProgram = flag.String("library", "", "command that runs those clients with another library, such as python3 clients/compare/reconnect.py")
)

// stormFault is a failure of the leader, and the set-up that it meets.
type stormFault struct {
	name      string
	nodes     int
	frozen    bool // the leader is stopped, so no connection closes; otherwise it is killed
	reversed  bool // clients list the nodes against the order of their names
	plaintext bool
}

// BenchmarkReconnectStorm fails the leader of thousands of clients that each extend a lease of 30 s. It reports
// when the last was granted a new key, how many connections the other nodes accepted, and how many leases were lost.
// Of followers with equal logs, the next name wins after a kill. After a freeze, any follower may win.
func BenchmarkReconnectStorm(b *testing.B) {
	for _, fault := range []stormFault{
		{name: "killed", nodes: 3},
		{name: "reverse order", nodes: 3, reversed: true},
		{name: "frozen", nodes: 3, frozen: true},
		{name: "five nodes", nodes: 5, frozen: true},
		{name: "plaintext", nodes: 3, frozen: true, plaintext: true},
	} {
		b.Run(fault.name, func(b *testing.B) {
			runWithEachBuild(b, func(b *testing.B, program string) { runReconnectStorm(b, program, fault) })
		})
	}
}

// runReconnectStorm measures one case of BenchmarkReconnectStorm.
func runReconnectStorm(b *testing.B, program string, fault stormFault) {
	size, lease := *stormSize, 30*time.Second
	if servertest.SmokeRun() {
		size, lease = 20, 3*time.Second
	}
	c, ca := startForManyClients(b, program, fault.nodes, !fault.plaintext)
	addrs := c.ClientAddrs() // the order is the one that cluster prepare writes
	if fault.reversed {
		slices.Reverse(addrs)
	}
	start := startGoClients
	if *stormProgram != "" {
		start = startClientProgram
	}
	clients := start(b, size, lease, ca, addrs)
	time.Sleep(lease / 3) // until each hold is past its first renewal, as long-running ones are
	leader := c.AwaitLeader()
	accepted := func() (sum float64) {
		for _, n := range c.Nodes {
			if n != leader {
				sum += n.Metrics()["ticketing_connections_accepted_total"]
			}
		}
		return sum
	}
	before := accepted()
	b.ResetTimer()
	if fault.frozen {
		servertest.Pause(b, leader.Pid())
		defer leader.Kill()
	} else {
		leader.Kill()
	}
	failed := time.Now()
	b.ReportMetric(clients.awaitServed(failed).Sub(failed).Seconds(), "served-after-s")
	time.Sleep(time.Until(failed.Add(lease)))
	b.ReportMetric((accepted()-before)/float64(size), "connections/client")
	b.ReportMetric(float64(clients.countLostLeases()), "leases-lost")
}

// clientGroup is a number of clients that each hold a key.
type clientGroup struct {
	awaitServed     func(failed time.Time) time.Time // waits until each client has been granted one more key, and says when
	countLostLeases func() int                       // counts the lost leases
}

// startGoClients runs the clients in this process.
func startGoClients(b *testing.B, size int, lease time.Duration, ca *servertest.CA, addrs []string) clientGroup {
	rate := max(10, float64(size)/80) // 100 short locks per second at 8,000 clients
	rehearsal, stop := startRehearsal(b, failover.Config{Client: clientConfig(addrs, ca), Clients: size, Lease: lease, Rate: rate})
	served := func(failed time.Time) time.Time {
		for ; time.Since(failed) < time.Minute; time.Sleep(100 * time.Millisecond) {
			for _, o := range rehearsal.Status(0).Outages {
				if end := o.Began.Add(timeconv.FromSeconds(o.Seconds)); end.After(failed) {
					return end
				}
			}
		}
		b.Error("not all clients are served again")
		return time.Now()
	}
	return clientGroup{served, func() int { return stop().LeasesLost }}
}

// startClientProgram runs clients of another library. The program's arguments are their number, the lease in seconds,
// the CA file, which is empty without TLS, and the addresses. It has three steps, and reads a line between them:
// each client takes a key; each takes another; it counts the lost leases. After each step it prints a number.
func startClientProgram(b *testing.B, size int, lease time.Duration, ca *servertest.CA, addrs []string) clientGroup {
	caFile := ""
	if ca != nil {
		caFile = ca.File
	}
	argv := slices.Concat(strings.Fields(*stormProgram), []string{fmt.Sprint(size), fmt.Sprint(lease.Seconds()), caFile}, addrs)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir, cmd.Stderr = "../../..", os.Stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := cmp.Or(inErr, outErr, cmd.Start()); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	lines := bufio.NewReader(out)
	awaitStep := func() (n int) {
		if _, err := fmt.Fscanln(lines, &n); err != nil {
			b.Fatalf("%s has failed, or has taken over a minute for a step: %v", *stormProgram, err)
		}
		return n
	}
	nextStep := func() int {
		defer time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() }).Stop()
		_, _ = io.WriteString(in, "\n") // a program that has exited prints no number
		return awaitStep()
	}
	awaitStep()
	served := func(time.Time) time.Time {
		nextStep()
		return time.Now()
	}
	return clientGroup{served, nextStep}
}
