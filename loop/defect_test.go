package loop

import (
	"context"
	"hash/maphash"
	"log/slog"
	"strings"
	"testing"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
)

// On a node of a cluster a panic while a shard decides ends the server: nothing
// of that turn goes to the log, and no client gets an answer that could be untrue.
func TestPanicWhileDecidingEndsAMember(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		for _, draining := range []bool{false, true} {
			wantShardPanicStopsMember(t, loops, draining)
		}
	})
}

// wantShardPanicStopsMember makes a leader's loop panic while a grant is unconfirmed. Serve must fail, with no further
// turn in the log and no answer to a request.
func wantShardPanicStopsMember(t *testing.T, loops int, draining bool) {
	log := &fakeRaftLog{t: t, turns: make([][]replica.Turn, loops), records: make([][]string, loops), confirmed: make([]uint64, loops)}
	cfg := Defaults()
	cfg.Loops, cfg.MaxKeys, cfg.DrainTimeout, cfg.Replica = loops, ClusterMaxKeys, MaxDrainTimeout, log
	srv, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	log.srv = srv
	ctx, drain := context.WithCancel(t.Context())
	defer drain()
	served := make(chan error, 1)
	go func() { served <- srv.Serve(ctx) }()
	mustLead(t, srv, 1, 0)
	here, there := srv.loops[0], srv.loops[loops-1]
	keys := keysOnLoop(there, 3)
	p, q := dialOnLoop(t, srv, here), dialOnLoop(t, srv, here)
	p.sendAcquire(1, 0, 30, keys[0])
	log.awaitTurns(there, 1)
	log.confirmLoop(there)
	p.wantReply(codec.OpGranted)
	p.sendAcquire(2, 0, 30, keys[1])
	log.awaitTurns(there, 2) // and not confirmed: the drain waits for it

	resume := stallLoop(t, there)
	if draining {
		drain()
		awaitTrue(t, "it drains", srv.draining.Load)
		there.do(func() { panic("of a shard") })
	} else {
		srv.budgets.Tokens = nil // a new key is counted, and then the shard panics
		q.send(codec.AppendAcquire(codec.AppendAcquire(nil, 3, 0, 30, keys[0]), 4, 0, 30, keys[2]))
	}
	resume()
	if err := <-served; err == nil || !strings.Contains(err.Error(), "panicked while it decided") {
		t.Fatalf("Serve: %v", err)
	}
	for name, c := range map[string]*testClient{"p": p, "q": q} {
		if r, err := c.readReply(); err == nil && !(name == "q" && draining && r.Op == codec.OpError) {
			t.Errorf("%s was told %c %q", name, r.Op, r.Text)
		}
	}
	if got := log.submittedTurns(there); len(got) != 2 {
		t.Errorf("turns in the log: %q", got)
	}
	if n := srv.panics.Load(); n == 0 {
		t.Error("no panic is counted")
	}
}

// Bytes that make the parser panic end their session, not the node.
func TestPanicOfTheParserEndsNoMember(t *testing.T) {
	srv, _ := startLeader(t, 1, func(c *Config) { c.Logger = slog.New(slog.DiscardHandler) })
	p, q := dial(t, srv), dial(t, srv)
	runOnLoop(srv.loops[0], func() bool { srv.seed = maphash.Seed{}; return true }) // no key can be hashed
	p.sendAcquire(1, 0, 30, "k")
	p.wantEOF()
	q.send([]byte("X"))
	q.wantErrorAndEOF("bad_op")
}
