package clustertest

import (
	"crypto/tls"
	"flag"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/failover"
	"ticketing.example/internal/test/servertest"
)

// Most of these benchmarks replay one ClientHello. That needs no computation, so it stands for clients on other hosts.

var helloDelay = flag.Duration("hello-delay", 0, "time between a connect and its replayed ClientHello")

func recordClientHello(b *testing.B) []byte {
	ours, theirs := net.Pipe()
	defer ours.Close()
	go tls.Client(theirs, &tls.Config{ServerName: "localhost"}).Handshake()
	hello := make([]byte, 1<<14)
	size, err := ours.Read(hello)
	if err != nil {
		b.Fatal(err)
	}
	return hello[:size]
}

// replayHello sends hello over new connections while more says so, with at most window of them open. It returns the
// number of ServerHellos.
func replayHello(addr string, hello []byte, window int, more func(sent int) bool) int {
	const handshakeRecord = 22
	var answered atomic.Int64
	var readers sync.WaitGroup
	open := make(chan struct{}, window)
	for sent := 0; more(sent); sent++ {
		conn, err := net.DialTimeout("tcp", addr, 5*time.Second)
		if err != nil {
			continue
		}
		open <- struct{}{}
		_ = conn.SetDeadline(time.Now().Add(20 * time.Second))
		readers.Go(func() {
			time.Sleep(*helloDelay)
			_, _ = conn.Write(hello) // the read fails too
			var first [1]byte
			if _, err := conn.Read(first[:]); err == nil && first[0] == handshakeRecord {
				answered.Add(1)
			}
			conn.Close() // with unread data this is a reset, which leaves no port in TIME_WAIT
			<-open
		})
	}
	readers.Wait()
	return int(answered.Load())
}

// startBareTLS runs crypto/tls with a goroutine per connection, and returns its address.
func startBareTLS(b *testing.B) string {
	files := servertest.NewCA(b).Issue("server")
	cert, err := tls.LoadX509KeyPair(files.CertFile, files.KeyFile)
	if err != nil {
		b.Fatal(err)
	}
	config, listener := &tls.Config{Certificates: []tls.Certificate{cert}}, servertest.Listen(b)
	b.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				_ = tls.Server(conn, config).Handshake() // the client never finishes it
			}()
		}
	}()
	return listener.Addr().String()
}

// BenchmarkHelloBurst reports the median time in which a leader answers 4,000 ClientHellos, relative to a bare server's.
// The target is 1.1. Use -benchtime 5x.
func BenchmarkHelloBurst(b *testing.B) {
	size, rest := 4000, 3*time.Second
	hello, bare := recordClientHello(b), startBareTLS(b)
	if servertest.SmokeRun() {
		size, rest = 20, 0
	}
	runWithEachBuild(b, func(b *testing.B, program string) {
		secondsFor := func(addr string) float64 {
			time.Sleep(rest) // the other server collects its garbage
			began := time.Now()
			if n := replayHello(addr, hello, size, func(sent int) bool { return sent < size }); n != size {
				b.Fatalf("%s answered %d of %d", addr, n, size)
			}
			return time.Since(began).Seconds()
		}
		c, _ := startForManyClients(b, program, 3, true)
		leader := c.AwaitLeader()
		var ratios []float64
		for b.Loop() {
			ratios = append(ratios, secondsFor(leader.Client)/secondsFor(bare))
		}
		slices.Sort(ratios)
		b.ReportMetric(ratios[len(ratios)/2], "x-bare")
	})
}

// BenchmarkHelloFlood floods a leader with ClientHellos for a minute. That must cost no lease and no election, and
// delay no grant of a connected client by over 250 ms.
func BenchmarkHelloFlood(b *testing.B) {
	for _, procs := range []string{"", "2"} {
		b.Run(fmt.Sprintf("GOMAXPROCS=%s", procs), func(b *testing.B) {
			runWithEachBuild(b, func(b *testing.B, program string) { runHelloFlood(b, program, "GOMAXPROCS="+procs) })
		})
	}
}

func runHelloFlood(b *testing.B, program, setting string) {
	length, window, lease := time.Minute, 8000, 10*time.Second
	if servertest.SmokeRun() {
		length, window, lease = 100*time.Millisecond, 20, 3*time.Second
	}
	c, ca := startForManyClients(b, program, 3, true, setting)
	leader, hello, cfg := c.AwaitLeader(), recordClientHello(b), clientConfig(c.ClientAddrs(), ca)
	_, stop := startRehearsal(b, failover.Config{Client: cfg, Clients: 20, Lease: lease})
	timeGrants := newGrantTimer(b, cfg)
	term, end := leader.Status().Term, time.Now().Add(length)
	answered := make(chan int, 1)
	go func() {
		answered <- replayHello(leader.Client, hello, window, func(int) bool { return time.Now().Before(end) })
	}()
	median, longest := timeGrants(length)
	resident := leader.Metrics()["process_resident_memory_bytes"]
	hellos, elections, lost := <-answered, leader.Status().Term-term, stop().LeasesLost
	b.ReportMetric(float64(hellos)/length.Seconds(), "hellos/s")
	b.ReportMetric(median, "median-grant-ms")
	b.ReportMetric(longest, "longest-grant-ms")
	b.ReportMetric(resident/(1<<20), "leader-MiB-at-end")
	unharmed := elections == 0 && lost == 0 && longest <= 250
	isJudged := !servertest.SmokeRun() && program != *programBefore
	if isJudged && (hellos == 0 || !unharmed) {
		b.Errorf("%d hellos cost %d elections and %d leases, and a grant took %.0f ms", hellos, elections, lost, longest)
	}
}

// BenchmarkMutualTLSFlood starts real handshakes with a client certificate at three times a leader's capacity. Of those
// that the leader answers, 90 % must finish. Use -node-cpus=0.25, so that the clients can outpace it.
func BenchmarkMutualTLSFlood(b *testing.B) {
	if *nodeCPUs == 0 && !servertest.SmokeRun() {
		b.Skip("needs -node-cpus")
	}
	runWithEachBuild(b, runMutualTLSFlood)
}

func runMutualTLSFlood(b *testing.B, program string) {
	length := 20 * time.Second
	if servertest.SmokeRun() {
		length = 100 * time.Millisecond
	}
	clientCA := servertest.NewCA(b)
	c, ca := startForManyClients(b, program, 3, true, "TLS_CLIENT_CA_FILE="+clientCA.File)
	addr := c.AwaitLeader().Client
	var answered, finished atomic.Int64
	config := &tls.Config{RootCAs: ca.Pool, Certificates: []tls.Certificate{clientCA.Issue("client").Certificate}}
	config.VerifyConnection = func(tls.ConnectionState) error {
		answered.Add(1)
		return nil
	}
	connect := func() {
		deadline := time.Now().Add(3 * time.Second)
		conn, err := tls.DialWithDialer(&net.Dialer{Deadline: deadline}, "tcp", addr, config)
		if err != nil {
			return
		}
		defer conn.Close()
		_ = conn.SetDeadline(deadline)
		if _, err := conn.Read(make([]byte, 1)); err == nil { // the greeting follows the handshake
			finished.Add(1)
		}
	}

	var clients sync.WaitGroup
	began := time.Now()
	for range 8 {
		clients.Go(func() {
			for time.Since(began) < length/4 {
				connect()
			}
		})
	}
	clients.Wait()
	capacity := float64(finished.Swap(0)) / time.Since(began).Seconds()
	answered.Store(0)

	began = time.Now()
	for started := 0.0; time.Since(began) < length; time.Sleep(time.Millisecond) {
		for due := 3 * capacity * time.Since(began).Seconds(); started < due; started++ {
			clients.Go(connect)
		}
	}
	// Count now, because the queue drains once the flood is over.
	done, begun := float64(finished.Load()), float64(max(1, answered.Load()))
	clients.Wait()
	b.ReportMetric(capacity, "capacity/s")
	b.ReportMetric(done/length.Seconds(), "finished/s")
	b.ReportMetric(100*done/begun, "%-of-answered")
	isJudged := !servertest.SmokeRun() && program != *programBefore
	if isJudged && done < 0.9*begun {
		b.Errorf("%.0f of %.0f answered handshakes finished", done, begun)
	}
}
