package e2e

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// TestRestartAfterKill: a server that was killed is started again on the same
// port at once, whatever its connections were doing.
func TestRestartAfterKill(t *testing.T) {
	s := start(t)
	for range 3 {
		var left []*peer
		for i := range 40 {
			p := s.dial(t)
			switch i % 4 {
			case 0: // closed by the server: its port is in TIME_WAIT
				p.send([]byte("?"))
				p.ends("Ebad_op\n")
			case 1:
				p.lock(fmt.Sprint("held", i), 250)
				p.queue(250, 250, fmt.Sprint("held", i))
			case 2:
				p.send([]byte("A"))
			case 3:
				p.close()
			}
			left = append(left, p)
		}
		s.Kill()
		again := start(t, "LISTEN_ADDR="+s.Client, "ADMIN_ADDR="+s.Admin)
		if again.Client != s.Client || again.Admin != s.Admin {
			t.Fatalf("started on %s and %s", again.Client, again.Admin)
		}
		again.dial(t).quiet()
		for _, q := range left {
			q.close()
		}
		s = again
	}
}

// TestIdleUsesNoCPU: with 2000 idle connections, held keys and attempts that
// wait, a server does nothing.
func TestIdleUsesNoCPU(t *testing.T) {
	need.Slow(t)
	const conns, most = 2000, 200 * time.Millisecond // 200 ms in 2 s is a tenth of a CPU
	onLoopsParallel(t, func(t *testing.T, s *server) {
		peers := s.dials(t, conns)
		for i, p := range peers {
			if i%20 == 0 {
				p.lock(fmt.Sprint("k", i), 250)
				p.queue(250, 250, fmt.Sprint("k", i))
			}
		}
		peers[conns-1].quiet()
		if used := s.usesCPU(2*time.Second, most); used > most {
			t.Errorf("idle, the server used %v of CPU in 2 s", used)
		}
		for _, p := range peers {
			p.quiet()
			p.close()
		}
	}, "MAX_CONNECTIONS=2100", "TICKETING_TEST_MOVE_LOOPS=0s")
}

// TestNotify: systemd is told when the server is ready, alive and stopping.
func TestNotify(t *testing.T) {
	t.Parallel()
	path := filepath.Join(servertest.SocketDir(t), "notify")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	said := make(chan string, 1000)
	go func() {
		b := make([]byte, 4096)
		for {
			n, err := l.Read(b)
			if err != nil {
				close(said)
				return
			}
			for line := range strings.Lines(string(b[:n])) {
				select {
				case said <- strings.TrimSuffix(line, "\n"):
				default:
				}
			}
		}
	}()
	hear := func(want string) {
		t.Helper()
		timeout := time.After(waitTimeout)
		for {
			select {
			case line := <-said:
				if line == want {
					return
				}
			case <-timeout:
				t.Fatalf("%s was not said", want)
			}
		}
	}
	s := start(t, "NOTIFY_SOCKET="+path, "WATCHDOG_USEC=400000")
	hear("READY=1")
	for range 3 {
		hear("WATCHDOG=1")
	}
	s.Signal(syscall.SIGTERM)
	hear("STOPPING=1")
	s.Exits(0)
}
