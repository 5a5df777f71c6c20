package release

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// memoryCap makes a control group with a limit such as "1Gi", and returns its directory and the file with its peak use.
func memoryCap(t *testing.T, limit string) (dir, peak string) {
	t.Helper()
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		t.Fatal(err)
	}
	parent, limitFile, swapFile, swap, peak := "/sys/fs/cgroup", "memory.max", "memory.swap.max", "0", "memory.peak"
	limit = strings.TrimSuffix(limit, "i")
	if m := regexp.MustCompile(`(?m)^\d+:memory:(.*)$`).FindSubmatch(own); m != nil { // version 1
		parent = filepath.Join(parent, "memory", string(m[1]))
		limitFile, swapFile, swap, peak = "memory.limit_in_bytes", "memory.swappiness", "0", "memory.max_usage_in_bytes"
	}
	if dir, err = os.MkdirTemp(parent, "ticketing-test-"); err != nil {
		missing(t, "no control group for a memory limit: "+err.Error())
	}
	t.Cleanup(func() { eventually(t, "the control group is removed", func() bool { return os.Remove(dir) == nil }) })
	if err := os.WriteFile(filepath.Join(dir, limitFile), []byte(limit), 0); err != nil {
		missing(t, "no memory controller: "+err.Error())
	}
	os.WriteFile(filepath.Join(dir, swapFile), []byte(swap), 0) // missing on a kernel without swap
	return dir, filepath.Join(dir, peak)
}

// load is a connection that pipelines the requests that cost the most memory: the longest keys,
// and a client id and a name of its own for each.
type load struct {
	t    *testing.T
	in   *bufio.Reader
	out  *bufio.Writer
	sent int
}

func newLoad(t *testing.T, address string, config *tls.Config) *load {
	t.Helper()
	conn, err := tls.Dial("tcp", address, config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(10 * time.Minute))
	l := &load{t: t, in: bufio.NewReader(conn), out: bufio.NewWriter(conn)}
	if _, err := l.in.ReadString('\n'); err != nil { // the greeting
		t.Fatal(err)
	}
	return l
}

func longKeys(id, count int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprintf("%0126d%02d", id, i))
	}
	return keys
}

func (l *load) acquire(keys []string, limit uint16, waitSeconds uint32) {
	l.sent++
	fmt.Fprintf(l.out, "R\xffTCKEXT1%032x%096d\n", l.sent, l.sent)
	frame := append(binary.BigEndian.AppendUint32([]byte{'Q'}, waitSeconds), 250)
	frame = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(frame, limit), uint64(l.sent))
	fmt.Fprintf(l.out, "%s%s\n", frame, strings.Join(keys, " "))
}

// reply returns the op and the rest of the next reply that is not to a hello.
func (l *load) reply() (op byte, rest []byte) {
	l.t.Helper()
	err := l.out.Flush()
	for op = 'H'; op == 'H' && err == nil; {
		if op, err = l.in.ReadByte(); err != nil {
			break
		}
		rest = make([]byte, map[byte]int{'H': 8, 'A': 16, 'B': 8, 'K': 8, 'N': 8, 'T': 8}[op])
		if _, err = io.ReadFull(l.in, rest); err == nil {
			var text []byte
			text, err = l.in.ReadBytes('\n')
			rest = append(rest, text...)
		}
	}
	if err != nil {
		l.t.Fatalf("the server is gone after %d acquires: %v", l.sent, err)
	}
	return op, rest
}

// fill takes locks until the server refuses one, and returns how many it got. It extends each to an
// hour, so that a single node also stores it.
func (l *load) fill(size int, limit uint16) (held int) {
	const batch = 200
	for busy := false; !busy; {
		var grants [][]byte
		for range batch {
			l.acquire(longKeys(l.sent, size), limit, 0)
		}
		for range batch {
			switch op, rest := l.reply(); op {
			case 'A':
				grants = append(grants, rest)
			case 'B':
				busy = true
			default:
				l.t.Fatalf("reply %c %q", op, rest)
			}
		}
		for _, grant := range grants { // token, owner, keys
			terms := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(nil, 3600), limit)
			fmt.Fprintf(l.out, "X%s%s\x00%s", grant[:8], terms, grant[16:])
		}
		for range grants {
			if op, rest := l.reply(); op != 'K' {
				l.t.Fatalf("an extension gets %c %q", op, rest)
			}
		}
		held += len(grants)
	}
	return held
}

// With the settings and the memory limit of each manifest, the server refuses further locks before the
// kernel kills it, even with all its waiters and HTTP connections. It also restarts with those locks.
func TestMemoryLimit(t *testing.T) {
	for name, kind := range map[string]struct {
		file  string
		size  int
		limit uint16
	}{"readers": {"single.yaml", 1, 65535}, "sets of two": {"single.yaml", 2, 1}, "cluster": {"cluster.yaml", 1, 65535}} {
		t.Run(name, func(t *testing.T) {
			set, peer := readObject(t, "", kind.file), freeAddress(t)
			group, peak := memoryCap(t, set.container().Resources.Limits.Memory)
			ticketing, dir := program(t), t.TempDir()
			output(t, exec.Command(ticketing, "certs", "--dir="+dir, "--server=ticketing=127.0.0.1"))
			config := &tls.Config{RootCAs: x509.NewCertPool(), ClientSessionCache: tls.NewLRUClientSessionCache(1)}
			if ca, err := os.ReadFile(dir + "/clients-ca.crt"); err != nil || !config.RootCAs.AppendCertsFromPEM(ca) {
				t.Fatal("no CA:", err)
			}
			start := func() (*exec.Cmd, map[string]string) {
				cmd := exec.Command("sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$1" serve`, group, ticketing)
				cmd.Env = []string{"LOOPS=16", "DRAIN_TIMEOUT=0s"} // simulate a large host
				for key, value := range set.environment(t, "ticketing-0", readObject(t, "", "settings.yaml").Data) {
					if host, _, _ := net.SplitHostPort(value); host != "" {
						value = freeAddress(t)
					} else if strings.HasPrefix(value, "/") {
						value = filepath.Join(dir, filepath.Base(value))
					}
					switch {
					case key == "CLUSTER_PEERS": // a cluster of one member
						cmd.Env = append(cmd.Env, key+"=ticketing-0="+peer)
					case key == "AUTH_SECRET_FILE" || key == "CLUSTER_LISTEN" || key == "CLUSTER_ADVERTISE_CLIENT" || strings.HasPrefix(key, "CLUSTER_TLS"):
					default:
						cmd.Env = append(cmd.Env, key+"="+value)
					}
				}
				addresses := serve(t, cmd)
				eventually(t, "the server answers", func() bool {
					return exec.Command(ticketing, "inspect", "key", "--addr="+addresses["client"], "--tls-ca="+dir+"/clients-ca.crt").Run() == nil
				})
				return cmd, addresses
			}
			used := func(when string) {
				text, _ := os.ReadFile(peak)
				bytes, _ := strconv.Atoi(strings.TrimSpace(string(text)))
				t.Logf("%s: peak %d MiB", when, bytes>>20)
			}

			server, addresses := start()
			l := newLoad(t, addresses["client"], config)
			used(fmt.Sprint(l.fill(kind.size, kind.limit), " locks"))

			// Each waiter asks for 16 keys, of which the first is held.
			const httpConnections, maxWaiters = 8192, 16384
			waitFor := func(i int) []string { return longKeys(i%1000, 16) }
			for i := range httpConnections {
				conn, err := tls.Dial("tcp", addresses["http"], config)
				if err != nil {
					t.Fatalf("HTTP connection %d: %v", i, err)
				}
				defer conn.Close()
				body := fmt.Sprintf(`{"keys": ["%s"], "wait_seconds": 600}`, strings.Join(waitFor(i), `", "`))
				fmt.Fprintf(conn, "POST /v1/acquire HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Padding: %s\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s",
					strings.Repeat("x", 7000), len(body), body)
			}
			refused := false
			for i := range maxWaiters {
				l.acquire(waitFor(i), 1, 600)
				if i%100 == 99 { // a release with token 0 is a probe: its reply shows that the server keeps up
					fmt.Fprintf(l.out, "R%sprobe\n", make([]byte, 8))
					for op := byte(0); op != 'N'; op, _ = l.reply() {
						refused = refused || op == 'B'
					}
				}
			}
			used("with waiters")
			if !refused {
				t.Error("no waiter is refused")
			}

			server.Process.Signal(syscall.SIGTERM)
			if err := server.Wait(); err != nil {
				t.Fatal("the server:", err)
			}
			_, addresses = start()
			l = newLoad(t, addresses["client"], config)
			l.acquire(longKeys(0, 1), 1, 0)
			if op, _ := l.reply(); op != 'T' {
				t.Errorf("after a restart, a held key gets %c", op)
			}
			used("after a restart")
		})
	}
}
