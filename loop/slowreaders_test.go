package loop

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/test/need"
)

// longSetWait is how long the attempts of queueLongSets wait.
const longSetWait = 190 * time.Second

// queueLongSets makes p wait n times for a set of 16 long keys with this prefix, whose first key p holds itself. So each
// outcome has 2 KiB. n must be a multiple of 500.
func queueLongSets(t *testing.T, srv *Server, p *testClient, prefix string, n int) {
	t.Helper()
	const waitsPerSet = 500
	before := srv.budgets.Waiters.Used()
	for set := range n / waitsPerSet {
		keys := make([]string, codec.MaxSetKeys)
		for i := range keys {
			keys[i] = fmt.Sprintf("%s%0*d", prefix, codec.MaxKey-len(prefix), set*len(keys)+i)
		}
		p.exchange(codec.AppendAcquire(nil, 1, 0, codec.MaxLease, keys[0]), codec.OpGranted)
		var frames []byte
		for owner := range uint64(waitsPerSet) {
			frames = append(frames, acquireFrame(owner+2, uint32(longSetWait/time.Second), 1, strings.Join(keys, " "))...)
		}
		p.send(frames)
	}
	awaitWaiters(t, srv, before+n)
}

func wantTimeouts(p *testClient, n int) {
	p.t.Helper()
	for range n {
		p.wantReply(codec.OpTimeout)
	}
}

// wantBurstsIsolated checks that the unsent outcomes of all connections share 64 MiB (§7.6). The user who takes most of
// that loses a connection, even if another user has the largest burst, and reads it 3 s late.
func wantBurstsIsolated(t *testing.T) {
	need.Slow(t)
	configure := func(c *Config) {
		c.Access = newPolicy(t, "[quotas.'slow/']\nholds = 100\nwaiters = 30000\n[quotas.'late/']\nholds = 100\nwaiters = 15000", "slow", "late")
		c.MaxTotalWaiters = MaxTotalWaitersCap
		allowExtensions(c)
	}
	for name, start := range map[string]func(*testing.T) *Server{
		"single": func(t *testing.T) *Server { return startServer(t, configure) },
		"TLS": func(t *testing.T) *Server {
			return startServer(t, func(c *Config) { configure(c); c.TLS = newServerTLS(t) })
		},
		"leader": func(t *testing.T) *Server {
			srv, log := startLeader(t, 2, configure)
			log.confirmFromNowOn()
			return srv
		},
	} {
		t.Run(name, func(t *testing.T) { wantOneSlowReaderEvicted(t, start(t)) })
	}
}

func wantOneSlowReaderEvicted(t *testing.T, srv *Server) {
	const slowWaits, lateWaits = 8000, 12000 // 16 and 24 MiB
	for i := range 3 {
		slow := logInLevel2(t, srv, "slow")
		defer slow.reset()
		queueLongSets(t, srv, slow, fmt.Sprintf("slow/%d/", i), slowWaits)
	}
	late := logInLevel2(t, srv, "late")
	defer late.reset()
	queueLongSets(t, srv, late, "late/", lateWaits)
	advanceClock(srv, longSetWait)
	evicted := func() uint64 { return srv.Snapshot(t.Context(), 0).sessionsEndedBy(EndSlowReader) }
	awaitTrue(t, "the outcomes exceed the limit", func() bool {
		restartReadTimeouts(srv)
		return unreadBytes(t, srv) > 68<<20 || evicted() > 0
	})
	for range 3 {
		awaitLoopsIdle(srv)
		restartReadTimeouts(srv)
		advanceClock(srv, readerCheckInterval)
	}
	awaitLoopsIdle(srv)
	if got := evicted(); got != 1 {
		t.Errorf("%d slow readers are disconnected, want 1", got)
	}
	wantTimeouts(late, lateWaits)
}

// restartReadTimeouts makes it look as if every client had read a little. A slow machine can take longer than readTimeout
// to write the outcomes, and would then disconnect all readers.
func restartReadTimeouts(srv *Server) {
	for _, l := range srv.loops {
		l.do(func() {
			for _, s := range l.sockets {
				if s != nil {
					s.out.unacked = -1
				}
			}
		})
	}
}

func unreadBytes(t *testing.T, srv *Server) (total int) {
	all, err := srv.Connections(t.Context())
	need.Require(t, err)
	for _, c := range all {
		total += c.Unread
	}
	return total
}
