package loop

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/internal/base/procs"
	"ticketing.example/internal/test/servertest"
)

// benchServerEnv names the variable that makes this test binary a server. The TLS benchmarks run the server as a
// separate process, to measure its CPU time alone.
const benchServerEnv = "LOOP_BENCH_SERVER" // plain, tls or tls12

func TestMain(m *testing.M) {
	if kind := os.Getenv(benchServerEnv); kind != "" {
		if err := serveBench(kind); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	servertest.SetParallelism(8) // parallel tests wait
	os.Exit(m.Run())
}

// serveBench serves on one loop until it is killed.
func serveBench(kind string) error {
	cfg := Defaults()
	cfg.MaxConnections, cfg.Processors = 4096, procs.New(1, 0)
	if kind != "plain" {
		cfg.TLS = &tls.Config{Certificates: []tls.Certificate{newSelfSignedCert(&testing.B{})}}
		if kind == "tls12" {
			cfg.TLS.MaxVersion = tls.VersionTLS12
		}
	}
	srv, err := New(cfg)
	if err != nil {
		return err
	}
	fmt.Println("client", srv.Addr())
	return srv.Serve(context.Background())
}

// serverProcess is a server that runs in a child process.
type serverProcess struct {
	*servertest.Process
	tls *tls.Config // the clients' configuration; nil without TLS
}

// startServerProcess runs a server until the benchmark ends. kind is plain, tls or tls12.
func startServerProcess(b *testing.B, kind string) *serverProcess {
	b.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = servertest.Environ(benchServerEnv+"="+kind, "GOGC=50")
	p, err := servertest.Launch(cmd)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(p.Kill)
	s := &serverProcess{Process: p}
	if kind != "plain" {
		s.tls = &tls.Config{InsecureSkipVerify: true, ServerName: "x"}
	}
	return s
}

// residentBytes returns the server's anonymous resident memory.
func (s *serverProcess) residentBytes(b *testing.B) int {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.Pid()))
	if err != nil {
		b.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(data), "RssAnon:")
	kib, err := strconv.Atoi(strings.Fields(rest)[0])
	if err != nil {
		b.Fatal(err)
	}
	return kib << 10
}

// dialRaw connects and says nothing.
func (s *serverProcess) dialRaw(b *testing.B) net.Conn {
	c, err := net.Dial("tcp", s.Client)
	if err != nil {
		b.Fatal(err)
	}
	return c
}

// dial connects and logs in, with TLS unless cfg is nil.
func (s *serverProcess) dial(b *testing.B, cfg *tls.Config) net.Conn {
	c := s.dialRaw(b)
	if cfg != nil {
		c = tls.Client(c, cfg)
	}
	if err := auth.Login(c, nil); err != nil {
		b.Fatal(err)
	}
	return c
}

// BenchmarkTLSPairs compares the processor time of a server with and without TLS
// for a pair of acquire and release, 16 connections at work, in turns.
func BenchmarkTLSPairs(b *testing.B) {
	const connections = 16
	for _, depth := range []int{1, 16, 64} {
		b.Run(fmt.Sprintf("depth=%d", depth), func(b *testing.B) {
			kinds := []string{"plain", "tls", "tls12"}
			servers := make([]*serverProcess, len(kinds))
			drivers := make([][]*loadClient, len(kinds))
			for i, kind := range kinds {
				servers[i] = startServerProcess(b, kind)
				for range connections {
					c := servers[i].dial(b, servers[i].tls)
					defer c.Close()
					drivers[i] = append(drivers[i], newLoadClient(c, depth))
				}
			}
			const turns = 20
			spent := make([]time.Duration, len(kinds))
			rounds := 0
			for b.Loop() {
				rounds++
				for i := range kinds {
					before := servers[i].CPU()
					var all sync.WaitGroup
					for _, d := range drivers[i] {
						all.Go(func() {
							for range turns {
								d.acquireAndReleaseAll(b)
							}
						})
					}
					all.Wait()
					spent[i] += servers[i].CPU() - before
				}
			}
			b.ReportMetric(0, "ns/op")
			for i, kind := range kinds {
				b.ReportMetric(float64(spent[i].Nanoseconds())/float64(rounds*turns*connections*depth), kind+"-cpu-ns/pair")
				if i > 0 {
					b.ReportMetric(float64(spent[i])/float64(spent[0]), kind+"/plain")
				}
			}
		})
	}
}

// BenchmarkTLSHandshake is the server's processor time for a connection that
// comes, is answered once, and goes.
func BenchmarkTLSHandshake(b *testing.B) {
	cached := func(cfg *tls.Config) *tls.Config {
		cfg.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		return cfg
	}
	for _, c := range []struct {
		name, kind string
		config     func(*tls.Config) *tls.Config
	}{
		{"plain", "plain", func(*tls.Config) *tls.Config { return nil }},
		{"full", "tls", func(cfg *tls.Config) *tls.Config { return cfg }},
		{"resumed", "tls", cached},
		{"full, 1.2", "tls12", func(cfg *tls.Config) *tls.Config { return cfg }},
		{"resumed, 1.2", "tls12", cached},
	} {
		b.Run(c.name, func(b *testing.B) {
			s := startServerProcess(b, c.kind)
			cfg := c.config(s.tls.Clone())
			once := func() {
				d := newLoadClient(s.dial(b, cfg), 1)
				d.acquireAndReleaseAll(b)
				d.c.Close()
			}
			once()
			before, n := s.CPU(), 0
			for b.Loop() {
				once()
				n++
			}
			b.ReportMetric(float64((s.CPU()-before).Microseconds())/float64(n), "cpu-us/connection")
		})
	}
}

// BenchmarkTLSMemory is what a connection that has been used holds of the
// server's memory while it idles.
func BenchmarkTLSMemory(b *testing.B) {
	const connections = 2000
	for _, kind := range []string{"plain", "tls", "tls12"} {
		b.Run(kind, func(b *testing.B) {
			for b.Loop() {
				s := startServerProcess(b, kind)
				use := func() net.Conn {
					d := newLoadClient(s.dial(b, s.tls), 1)
					d.acquireAndReleaseAll(b)
					return d.c
				}
				defer use().Close()
				before := s.residentBytes(b)
				for range connections {
					defer use().Close()
				}
				runtime.GC()
				time.Sleep(reclaimQuietPeriod + reclaimQuietPeriod) // the server reclaims the garbage of the handshakes
				b.ReportMetric(float64(s.residentBytes(b)-before)/connections, "B/connection")
			}
		})
	}
}

// BenchmarkTLSBeside is how long a pair takes one client while 300 others on the
// TLS port are silent, or come without TLS one after another, or are not there;
// in turns.
func BenchmarkTLSBeside(b *testing.B) {
	const others, pairs = 300, 2000
	s := startServerProcess(b, "tls")
	served := newLoadClient(s.dial(b, s.tls), 1)
	defer served.c.Close()
	took := map[string][]time.Duration{}
	for b.Loop() {
		for _, beside := range []string{"alone", "silent", "plaintext"} {
			var all sync.WaitGroup
			stop := make(chan struct{})
			silent := make([]net.Conn, 0, others)
			switch beside {
			case "silent":
				for range others {
					silent = append(silent, s.dialRaw(b))
				}
			case "plaintext":
				all.Go(func() {
					for range others {
						select {
						case <-stop:
							return
						default:
						}
						c := s.dialRaw(b)
						_, _ = c.Write([]byte{'\n'})
						_, _ = io.Copy(io.Discard, c)
						c.Close()
					}
				})
			}
			for range pairs {
				start := time.Now()
				served.acquireAndReleaseAll(b)
				took[beside] = append(took[beside], time.Since(start))
			}
			close(stop)
			all.Wait()
			for _, c := range silent {
				c.Close()
			}
		}
	}
	b.ReportMetric(0, "ns/op")
	for beside, d := range took {
		slices.Sort(d)
		b.ReportMetric(float64(d[len(d)/2].Nanoseconds())/1e3, beside+"-p50-us")
		b.ReportMetric(float64(d[len(d)*99/100].Nanoseconds())/1e3, beside+"-p99-us")
	}
}
