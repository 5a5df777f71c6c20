package loop

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/test/seed"
)

// A script is all that one client sends. Its replies must be the same whether it arrives byte
// by byte or in any other reads, and wherever the session pauses.
type script struct {
	server      *Server
	v3          bool
	crashed     bool // the server is in the pause after a crash
	input, plan []byte
}

const (
	scriptHold   = 300 * time.Second // MAX_HOLD
	scriptTokens = 100               // the last token before each script
	scriptClient = "script"
)

// scriptServers are the configurations that scripts run on.
var scriptServers = [...]func(testing.TB, *Config){
	func(testing.TB, *Config) {},
	func(_ testing.TB, c *Config) { c.LegacyClients = true },
	func(_ testing.TB, c *Config) { c.MaxHold = 0 },
	func(t testing.TB, c *Config) { c.TLS = newServerTLS(t) },
}

// startScriptServers returns a function that checks a script. The bits of setup choose its server.
func startScriptServers(tb testing.TB) func(t *testing.T, setup byte, input, plan []byte) {
	var servers []*Server
	for _, change := range scriptServers {
		servers = append(servers, startServer(tb, func(c *Config) {
			c.Loops, c.MaxHold, c.TLS, c.Logger = 1, scriptHold, nil, slog.New(slog.DiscardHandler)
			enableV3(c)
			change(tb, c)
		}))
	}
	return func(t *testing.T, setup byte, input, plan []byte) {
		sc := script{server: servers[int(setup)%len(servers)], v3: isV3Setup(setup), crashed: setup>>2&3 == 3, input: input}
		want := sc.run(t)
		sc.plan = append(slices.Clip(plan), 255, 255)
		if got := sc.run(t); !slices.Equal(got, want) {
			t.Fatalf("input %q\nin reads and pauses %v gets\n%q\nand byte by byte\n%q", input, plan, got, want)
		}
	}
}

// isV3Setup reports whether a script with this setup byte speaks protocol 3.
func isV3Setup(setup byte) bool { return setup>>4&7 == 7 }

// dial returns a client that has finished its handshakes, and its session. What the client writes from then on stays in
// the bufferingConn.
func (sc *script) dial(t *testing.T) (net.Conn, *bufferingConn, *session) {
	addr, l := sc.server.Addr(), sc.server.loops[0]
	if sc.v3 {
		addr = sc.server.V3().Addr
	}
	tcp, err := net.Dial("tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	_ = tcp.SetDeadline(time.Now().Add(replyTimeout))
	_ = tcp.(*net.TCPConn).SetLinger(0) // a long run would use up the ports
	w := &bufferingConn{strictEOFConn: strictEOFConn{tcp}}
	c := net.Conn(w)
	if sc.server.tls.Load() != nil {
		c = tls.Client(w, &tls.Config{InsecureSkipVerify: true})
	}
	if sc.v3 {
		_, err = auth.LoginV3(c, nil, "")
	} else {
		_, err = io.ReadFull(c, make([]byte, len(auth.OpenGreeting)))
	}
	if err != nil {
		t.Fatal(err)
	}
	w.startBuffering()
	return c, w, runOnLoop(l, func() *session {
		return l.slots[slices.IndexFunc(l.slots, func(sl slot) bool {
			return sl.session != nil && sl.session.addr == tcp.LocalAddr().(*net.TCPAddr).AddrPort()
		})].session
	})
}

// run returns the replies in sorted order, because that of different requests is free. The plan has
// two bytes for each read: its size, and after how many replies the session pauses. Without a
// plan, each read has one byte and nothing pauses. The loop does it all at one instant.
func (sc *script) run(t *testing.T) []string {
	srv, l := sc.server, sc.server.loops[0]
	if sc.plan != nil && sc.plan[0]%2 == 0 { // a second hello has to wait for this connection to close
		former := dialLevel2With(t, srv, scriptClient, secondHello{channel: 0, generation: 0})
		defer former.reset()
	}
	c, w, s := sc.dial(t)
	defer w.Close()
	for input := sc.input; len(input) > 0; { // with TLS, each write is a record
		n := len(input)
		if sc.plan != nil {
			n = min(n, readSize(sc.plan[n%len(sc.plan)]))
		}
		_, _ = c.Write(input[:n])
		input = input[n:]
	}
	if defect := runOnLoop(l, func() (defect string) {
		defer func() {
			if p := recover(); p != nil {
				defect = fmt.Sprintf("%v\n%s", p, debug.Stack())
			}
		}()
		srv.budgets.Tokens.Reset(scriptTokens)
		if sc.crashed {
			l.shard.Pause(l.now.Add(scriptHold), scriptTokens)
		}
		sc.feed(l, s, w)
		return ""
	}); defect != "" || srv.panics.Load() != 0 {
		t.Fatalf("input %q\nin reads and pauses %v panics: %s", sc.input, sc.plan, defect)
	}
	output, err := io.ReadAll(c)
	if err != nil && !errors.Is(err, errNoCloseNotify) {
		t.Fatal(err)
	}
	runOnLoop(l, func() bool {
		for _, sl := range l.slots {
			if sl.session != nil {
				l.endSession(sl.session, EndReset)
			}
		}
		return true
	})
	awaitLoopsIdle(srv)
	srv.clockOffset.Add(int64(2 * scriptHold))
	if keys := runOnLoop(l, func() int { l.expire(); return l.shard.Keys() }); keys != 0 {
		t.Fatalf("%d keys are left", keys)
	}
	return sc.sortedReplies(t, output)
}

// readSize spreads a byte over 1..readBuffer.
func readSize(b byte) int { return min(1+int(b)*int(b)/15, readBuffer) }

// feed runs on the loop, and stands in for its poller.
func (sc *script) feed(l *loop, s *session, w *bufferingConn) {
	for i := 0; w.buffered() > 0 && s.state <= open; i += 2 {
		size, room := 1, maxDue
		if sc.plan != nil {
			size, room = readSize(sc.plan[i%len(sc.plan)]), int(sc.plan[(i+1)%len(sc.plan)])%(2*parseAhead)
		}
		withRoomForReplies(s, room, func() { l.consumeRead(s, copy(l.in.buf[l.in.read:], w.take(size))) })
		for s.state <= open && s.inputWait != noWait {
			if s.inputWait == untilNotFull {
				l.writeOutput(s)
				withRoomForReplies(s, room+1, func() { l.resume(s) })
			}
			for b := l.tasks.takeAll(); b != nil; b = b.next {
				b.task()
				l.finish()
			}
		}
		l.finish()
	}
	if s.state <= open {
		l.handleEOF(s)
	}
}

// withRoomForReplies runs f while the output of s has room for at most this many replies.
func withRoomForReplies(s *session, replies int, f func()) {
	unread := maxDue - replies
	s.out.replies += unread
	f()
	s.out.replies -= unread
}

// sortedReplies splits output into replies, and sorts them.
func (sc *script) sortedReplies(t *testing.T, output []byte) (all []string) {
	for len(output) > 0 {
		n, err := codec.ParseReply2(output, new(codec.Reply2))
		if sc.v3 {
			n, err = codec.ParseV3Reply(output, new(codec.V3Reply))
		}
		if n == 0 {
			t.Fatalf("input %q\ngets the malformed reply %q: %v", sc.input, output, err)
		}
		all, output = append(all, string(output[:n])), output[n:]
	}
	slices.Sort(all)
	return all
}

// appendWideAcquire appends an acquire of a third-party client (§1.11).
func appendWideAcquire(dst []byte, owner uint64, wait, lease uint8, key string) []byte {
	frame := codec.AppendAcquire(nil, owner, 0, lease, key)
	return append(append(dst, byte(codec.OpAcquire), 0, wait), frame[1:]...)
}

// randomScript returns frames of all dialects and levels. Most are legal where they stand, and
// some have a key that spells another frame.
func randomScript(seed uint64) (setup byte, input, plan []byte) {
	random := rand.New(rand.NewPCG(seed, 1))
	setup = byte(random.Uint32())
	oneIn := func(n int) bool { return random.IntN(n) == 0 }
	if oneIn(2) && !isV3Setup(setup) {
		input = append(input, auth.OpenResponse...)
	}
	wide, level := len(input) > 0 && !oneIn(3), 0
	for range 1 + random.IntN(60) {
		key := string(rune('a' + random.IntN(3)))
		keys := []string{key, key, "a b", "b c"}[random.IntN(4)]
		owner, token := uint64(1+random.IntN(4))<<(8*random.IntN(8)), uint64(scriptTokens-1+random.IntN(8))
		wait, lease, limit := uint8(random.IntN(2)*9), uint8(1+random.IntN(250)), uint16(1)
		if keys == key {
			limit = []uint16{1, 2, 3, codec.LimitShared}[random.IntN(4)]
		}
		attempt := codec.AppendAttempt(nil, &codec.Attempt{Owner: owner, WaitMillis: uint32(wait), WaitedMillis: uint32(random.IntN(3)),
			ClockMillis: uint32(random.IntN(3)), Limit: limit, LeaseSeconds: lease, MixLimits: oneIn(2)}, keys)
		if oneIn(10) {
			key = string(attempt[:len(attempt)-1])
		}
		acquire := codec.AppendAcquire(nil, owner, wait, lease, key)
		if wide && level == 0 != oneIn(40) {
			acquire = appendWideAcquire(nil, owner, wait, lease, key)
		}
		hello, hello2 := codec.AppendHello(nil, clientID(scriptClient), keys), codec.AppendHello2(nil, 0, uint32(random.IntN(3)))
		levels := [][][]byte{
			{acquire, acquire, acquire, codec.AppendRelease(nil, token, key), codec.AppendExtend(nil, token, uint32(lease)*2, key), {'\n'}},
			{codec.AppendAcquireWith(nil, owner, uint32(wait), lease, limit, keys), codec.AppendRelease(nil, token, keys),
				codec.AppendExtendWith(nil, token, uint32(lease)*2, limit, oneIn(2), keys), codec.AppendCancel(nil, owner, keys)},
			{attempt, attempt, codec.AppendRenew(nil, token, uint32(lease)*2, limit, keys), codec.AppendInspect(nil, owner, key)},
		}
		frames := levels[random.IntN(level+1)]
		switch {
		case isV3Setup(setup):
			frames = [][]byte{codec.AppendV3Acquire(nil, owner, wait, lease, []byte(keys)), codec.AppendV3Release(nil, owner, token, []byte(keys))}
		case oneIn(12):
			frames, level = [][]byte{hello}, max(level, 1)
		case level == 1 && oneIn(4) || oneIn(60):
			frames, level = [][]byte{hello2}, min(2*level, 2)
		case oneIn(100):
			frames = levels[random.IntN(len(levels))]
		}
		input = append(input, frames[random.IntN(len(frames))]...)
		if oneIn(150) {
			input[random.IntN(len(input))] = byte(random.Uint32())
		}
	}
	for range 2 * random.IntN(8) {
		plan = append(plan, byte(random.Uint32()))
	}
	return setup, input, plan
}

func TestRepliesDoNotDependOnReadsAndPauses(t *testing.T) {
	check := startScriptServers(t)
	seed.Each(t, 300, func(t *testing.T, seed uint64) {
		setup, input, plan := randomScript(seed)
		check(t, setup, input, plan)
	})
}

// FuzzSessions mutates those scripts.
func FuzzSessions(f *testing.F) {
	check := startScriptServers(f)
	for seed := range uint64(20) {
		setup, input, plan := randomScript(seed)
		f.Add(setup, input, plan)
	}
	f.Fuzz(func(t *testing.T, setup byte, input, plan []byte) {
		if len(input) <= 2*readBuffer { // all replies fit into the socket
			check(t, setup, input, plan)
		}
	})
}

// The session pauses at the second acquire. In the standard format, which the hellos behind it
// select, that acquire ends early and the rest of its key is a W.
func TestHellosDoNotChangeTheFramesBeforeThem(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		attempt := codec.AppendAttempt(nil, &codec.Attempt{Owner: 1, WaitedMillis: 1, ClockMillis: 1, Limit: 1, LeaseSeconds: 9}, "w")
		key := string(bytes.TrimSuffix(attempt, []byte{'\n'}))
		input := appendWideAcquire([]byte(auth.OpenResponse), 1, 0, 200, "first")
		input = append(input, bytes.Repeat(codec.AppendRelease(nil, 0, "k"), maxDue-1)...)
		input = appendWideAcquire(input, 'k'<<8|'\n', 9, 200, key)
		p := dial(t, srv)
		p.sentHello = true
		p.send(codec.AppendHello2(codec.AppendHello(input, clientID("a"), "a"), 0, 1))
		got := map[codec.Op]int{}
		for range maxDue + 3 {
			r := p.mustReadReply()
			if got[r.Op]++; r.Op == codec.OpGranted && string(r.Text) != "first" && string(r.Text) != key {
				t.Errorf("the key %q is granted", r.Text)
			}
		}
		if got[codec.OpGranted] != 2 || got[codec.OpWelcome] != 2 {
			t.Errorf("replies: %v", got)
		}
	})
}
