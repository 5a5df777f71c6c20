package bench

import (
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
	"ticketing.example/loop"
)

func TestProtocol3(t *testing.T) {
	addr := servertest.FreeAddr()
	serve(t, func(c *loop.Config) { c.V3Addr = addr })
	for name, change := range map[string]func(*Config){
		"single keys":    func(c *Config) { c.Addrs = append(c.Addrs, servertest.FreeAddr()) },
		"free sets":      func(c *Config) { c.SetSize, c.Keys = 4, 100_000 },
		"contended sets": func(c *Config) { c.SetSize, c.Keys = 3, 10 },
		"largest sets":   func(c *Config) { c.SetSize, c.Keys, c.KeySize, c.Ops = 16, 16, 128, 100 },
		"timeouts":       func(c *Config) { c.SetSize, c.Keys, c.Ops, c.Wait, c.Hold = 2, 2, 8, time.Second, time.Second/2 },
	} {
		cfg := small(addr)
		cfg.V3 = true
		change(&cfg)
		r, err := Run(t.Context(), cfg)
		if err != nil {
			t.Errorf("%s: Run failed: %v", name, err)
			continue
		}
		if n := r.Violated(); n > 0 {
			t.Errorf("%s: the run found %d violations, want none: %v", name, n, r.Violations)
		}
		if r.Ends.Count > 0 {
			t.Errorf("%s: %d connections closed early, want none: %q", name, r.Ends.Count, r.Ends.Reasons)
		}
		if got := r.Counts.Attempts(); got != cfg.Ops {
			t.Errorf("%s: %d attempts were answered, want %d", name, got, cfg.Ops)
		}
		if r.Counts.Released == 0 {
			t.Errorf("%s: no lock was released, want at least one; the counts are %+v", name, r.Counts)
		}
	}
}

func TestServerThatLocksOnlyTheFirstKeyOfASet(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		node, held, frame := auth.V3Single(), map[byte]bool{}, make([]byte, 64)
		conn.Write(append(node.AppendHello(nil, [auth.V3NonceSize]byte{}), auth.V3Accepted))
		io.ReadFull(conn, frame[:auth.V3ProofSize])
		for token := uint64(1); ; token++ {
			if _, err := io.ReadFull(conn, frame[:3]); err != nil {
				return
			}
			n, _ := io.ReadFull(conn, frame[3:][:frame[2]])
			reply, first := frame[:11], frame[n] // the frame ends with key, length, key
			switch {
			case codec.Op(frame[0]) == codec.OpReleaseSet:
				held[first] = false
			case held[first]:
				reply[0] = byte(codec.OpBusy)
			default:
				held[first], reply = true, binary.BigEndian.AppendUint64(reply, token)
			}
			reply[2] = byte(len(reply) - 3)
			conn.Write(reply)
		}
	}()
	cfg := small(listener.Addr().String())
	cfg.V3, cfg.SetSize, cfg.Keys, cfg.KeySize, cfg.Connections, cfg.Hold = true, 2, 4, 1, 1, 10*time.Millisecond
	r, err := Run(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	if r.ViolationCounts[TwoHolders] == 0 {
		t.Errorf("violations by kind are %v, want at least one of kind %q", r.ViolationCounts, TwoHolders)
	}
	if r.ViolationCounts[TwoHolders] != r.Violated() {
		t.Errorf("violations by kind are %v, want no kind but %q", r.ViolationCounts, TwoHolders)
	}
}
