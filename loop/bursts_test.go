package loop

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/valyala/bytebufferpool"

	"ticketing.example/codec"
	"ticketing.example/internal/config/access"
	"ticketing.example/internal/test/need"
	"ticketing.example/lease"
)

func TestWhichBurstsAreEvicted(t *testing.T) {
	const mib = 1 << 20
	type account struct {
		user string
		size int
		age  time.Duration
	}
	for name, c := range map[string]struct {
		bursts      []account
		wantEvicted []int
	}{
		"none at the limit":           {[]account{{"", 32 * mib, time.Hour}, {"", 32 * mib, 0}}, nil},
		"the oldest beyond it":        {[]account{{"", 32*mib + 1, 0}, {"", 32 * mib, time.Second}}, []int{1}},
		"only as many as needed":      {[]account{{"", 30 * mib, 3 * time.Second}, {"", 30 * mib, 0}, {"", 30 * mib, 2 * time.Second}, {"", 30 * mib, time.Second}}, []int{0, 2}},
		"no small one, however old":   {[]account{{"", 10 << 10, time.Minute}, {"", 65 * mib, 0}}, []int{1}},
		"never the only one":          {[]account{{"", 200 * mib, time.Minute}}, nil},
		"those of the greediest user": {[]account{{"sound", 30 * mib, 9 * time.Second}, {"slow", 20 * mib, 0}, {"slow", 20 * mib, time.Second}}, []int{2}},
		"of several users in turn": {[]account{{"sound", 20 * mib, 9 * time.Second},
			{"x", 20 * mib, time.Second}, {"x", 20 * mib, 0}, {"y", 21 * mib, time.Second}, {"y", 21 * mib, 0}}, []int{1, 3}},
	} {
		now := lease.Instant(0).Add(24 * time.Hour)
		var bs bursts
		for _, a := range c.bursts {
			bs.add(&burst{party: party{user: a.user}, size: a.size, since: now.Add(-a.age)})
		}
		all := slices.Clone(bs.all)
		var evicted []int
		for i, b := range all {
			if bs.enforceLimit(now, b) {
				evicted = append(evicted, i)
			}
		}
		if !slices.Equal(evicted, c.wantEvicted) {
			t.Errorf("%s: the bursts %v are evicted, want %v", name, evicted, c.wantEvicted)
		}
		for _, b := range all {
			bs.resize(b, mib)
			bs.remove(b)
		}
		if bs.total != 0 {
			t.Errorf("%s: %d bytes are counted at the end, want 0", name, bs.total)
		}
	}
}

func TestClientsThatAreNoUsersCountByHost(t *testing.T) {
	at := func(address string, user *access.User) party {
		return partyOf(&session{addr: netip.MustParseAddrPort(address), user: user})
	}
	team := &access.User{Name: "team"}
	for name, c := range map[string]struct {
		a, b     party
		wantSame bool
	}{
		"one host":            {at("10.0.0.1:1", nil), at("10.0.0.1:2", nil), true},
		"two hosts":           {at("10.0.0.1:1", nil), at("10.0.0.2:1", nil), false},
		"a user on two hosts": {at("10.0.0.1:1", team), at("10.0.0.2:1", team), true},
	} {
		if got := c.a == c.b; got != c.wantSame {
			t.Errorf("%s: the two are one party: %v, want %v", name, got, c.wantSame)
		}
	}
}

func TestWhatABurstCounts(t *testing.T) {
	l, _ := newUnstartedLoops(t)
	withReplies := func(trusted bool) *session {
		s := &session{trusted: trusted, addr: netip.MustParseAddrPort("10.0.0.1:1")}
		s.out.replies = maxDue + 1
		s.out.frames = &bytebufferpool.ByteBuffer{B: make([]byte, 3000, 1<<20)}
		s.out.ledger = &bytebufferpool.ByteBuffer{B: make([]byte, 2000)}
		l.trackBurst(s)
		return s
	}
	withReplies(true)
	if got := burstBytes(l.srv); got != 0 {
		t.Errorf("the HTTP API's connection counts with %d bytes, want 0", got)
	}
	s := withReplies(false)
	if got := burstBytes(l.srv); got != 5000 {
		t.Errorf("a burst counts with %d bytes, want 5000 for its frames and its ledger", got)
	}
	if got, want := s.out.burst.party, partyOf(s); got != want {
		t.Errorf("the burst counts for %v, want %v", got, want)
	}
	s.out.replies = maxDue
	l.trackBurst(s)
	if got := cap(s.out.frames.B); got >= 1<<20 {
		t.Errorf("after the burst, its buffer has %d bytes, want a smaller one", got)
	}
}

func burstBytes(srv *Server) int {
	srv.bursts.mu.Lock()
	defer srv.bursts.mu.Unlock()
	return srv.bursts.total
}

// Otherwise a client could read all but its last replies, and keep the memory of all.
func TestABurstShrinksAsItIsRead(t *testing.T) {
	const waits = 2000
	srv := startServer(t, func(c *Config) { c.Loops = 1; allowExtensions(c) })
	l := srv.loops[0]
	p := dialLevel2(t, srv, "a")
	need.Require(t, p.tcp.SetReadBuffer(64<<10)) // else the kernel enlarges it, and takes the whole burst
	s := runOnLoop(l, func() *session { return l.slots[0].session })
	queueLongSets(t, srv, p, "a/", waits)
	advanceClock(srv, longSetWait)
	awaitWaiters(t, srv, 0)
	awaitLoopsIdle(srv)
	peak := burstBytes(srv)
	end := runOnLoop(l, func() *byte { return endOfMemory(s.out.frames.B) })

	wantTimeouts(p, waits*6/10)
	if got := burstBytes(srv); got == 0 || got > peak/2 {
		t.Fatalf("%d bytes are counted with most replies read, want 1 to %d", got, peak/2)
	}
	if runOnLoop(l, func() bool { return endOfMemory(s.out.frames.B) == end }) {
		t.Error("the output has the buffer of the whole burst, want a smaller one")
	}
	wantTimeouts(p, waits*4/10)
	awaitTrue(t, "no burst is counted", func() bool { return burstBytes(srv) == 0 })
}

// endOfMemory identifies the array of a slice, however much was sliced off its front.
func endOfMemory(b []byte) *byte { return &b[:cap(b)][cap(b)-1] }

func TestTheBurstOfAClosedConnectionIsNotCounted(t *testing.T) {
	srv := startServer(t, allowExtensions)
	p := dialLevel2(t, srv, "a")
	queueLongSets(t, srv, p, "a/", 1000)
	advanceClock(srv, longSetWait)
	awaitTrue(t, "the burst is counted", func() bool { return burstBytes(srv) > maxDue*codec.MaxKeySet })
	p.reset()
	awaitTrue(t, "no burst is counted", func() bool { return burstBytes(srv) == 0 })
}
