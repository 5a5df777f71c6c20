package loop

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
	"ticketing.example/shard"
)

// mustListLocks returns the locks that operators see, by key.
func mustListLocks(t testing.TB, srv *Server) map[string]Lock {
	t.Helper()
	all := map[string]Lock{}
	if err := srv.Locks(context.Background(), func(one *Lock) { all[string(one.Key)] = *one }); err != nil {
		t.Fatal(err)
	}
	return all
}

// Operators see who holds a lock, also after its connection has ended.
func TestLocksNameTheirHolders(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops, c.ListenAddr = 3, "0.0.0.0:0" }) // an IPv6 socket, which takes IPv4 too
	dead, waiter := dial(t, srv), dial(t, srv)
	const keys = 3 * shard.ListPiece // several batches
	for n := range keys {
		dead.sendAcquire(uint64(n), 0, 250, fmt.Sprint("key-", n))
		dead.wantReply(codec.OpGranted)
	}
	addr := dead.LocalAddr().String()
	dead.Close()
	waiter.sendAcquire(1<<63+5, 100, 9, "key-7")
	awaitTrue(t, "the waiter is parked and the holder is gone", func() bool {
		one := mustListLocks(t, srv)["key-7"]
		c, known := srv.Connection(one.Connection)
		return one.Waiters == 1 && known && !c.Ended.IsZero()
	})
	all := mustListLocks(t, srv)
	if len(all) != keys {
		t.Fatalf("%d keys, want %d", len(all), keys)
	}
	for n := range keys {
		one := all[fmt.Sprint("key-", n)]
		c, known := srv.Connection(one.Connection)
		if !known {
			t.Fatalf("key-%d: holder's connection %d is unknown, want it remembered after it has closed", n, one.Connection)
		}
		if c.Addr.String() != addr {
			t.Fatalf("key-%d: holder's address is %s, want %s", n, c.Addr, addr)
		}
		if one.Owner != uint64(n) {
			t.Fatalf("key-%d: holder's owner is %d, want %d", n, one.Owner, n)
		}
		if got := one.Ends.Sub(one.Granted).Seconds(); got != 250 {
			t.Fatalf("key-%d: the lease is %v s, want 250 s", n, got)
		}
	}
	one, queue, held, err := srv.Lock(context.Background(), "key-7", 10)
	if err != nil {
		t.Fatalf("looking up key-7: %v", err)
	}
	if !held {
		t.Fatal("key-7 is free, want it held")
	}
	if one.Owner != 7 {
		t.Fatalf("holder's owner is %d, want 7", one.Owner)
	}
	if len(queue) != 1 {
		t.Fatalf("key-7 has %d waiters, want 1", len(queue))
	}
	if want := uint64(1<<63 + 5); queue[0].Owner != want {
		t.Fatalf("waiter's owner is %d, want %d", queue[0].Owner, want)
	}
	if queue[0].Since != one.WaitingSince {
		t.Fatalf("the waiter arrived at %v, want the lock's WaitingSince, %v", queue[0].Since, one.WaitingSince)
	}
	if got := queue[0].Ends.Sub(queue[0].Since).Seconds(); got != 100 {
		t.Fatalf("waiter's wait is %v s, want 100 s", got)
	}

	advanceClock(srv, 2*time.Second) // refusals are noted in whole seconds since the start, and 0 means none
	waiter.sendAcquire(1, 0, 9, "key-8")
	waiter.wantReply(codec.OpTimeout)
	if all := mustListLocks(t, srv); all["key-8"].GaveUp.IsZero() || !all["key-9"].GaveUp.IsZero() {
		t.Errorf("a client was refused key-8, and operators see %+v", all["key-8"])
	}

	// An operator frees it: the next in the queue gets it, once.
	if freed, err := srv.Free(context.Background(), "key-7", one.Token+1); freed || err != nil {
		t.Fatalf("freed with another token: %v %v", freed, err)
	}
	if one := mustListLocks(t, srv)["key-7"]; one.Waiters != 1 {
		t.Fatalf("the waiter is gone: %+v", one)
	}
	if freed, err := srv.Free(context.Background(), "key-7", one.Token); !freed || err != nil {
		t.Fatal(freed, err)
	}
	granted := waiter.wantReply(codec.OpGranted)
	waiter.sendRelease(one.Token, "key-7")
	waiter.wantReply(codec.OpNotHeld)
	if freed, err := srv.Free(context.Background(), "key-7", one.Token); freed || err != nil {
		t.Fatalf("freed twice: %v %v", freed, err)
	}
	one = mustListLocks(t, srv)["key-7"]
	if c, _ := srv.Connection(one.Connection); one.Token != granted.Token || one.Owner != 1<<63+5 || c.Addr.String() != waiter.LocalAddr().String() {
		t.Errorf("after the hand-over: %+v of %+v", one, c)
	}
}

// Connections that were granted nothing are forgotten, and of the others only so many
// are known.
func TestEndedConnectionsAreBounded(t *testing.T) {
	began := time.Now()
	c := connections{}
	var first, last uint32
	for n := range maxEnded + 10 {
		s := &session{wasGranted: true}
		c.add(s, began)
		if last = s.number; n == 0 {
			first = last
		}
		c.end(s, began, codec.MaxLease*time.Second)
		idle := &session{}
		c.add(idle, began)
		c.end(idle, began, codec.MaxLease*time.Second)
	}
	if _, known := c.find(first); known || len(c.byNumber) != maxEnded || len(c.ended) != maxEnded {
		t.Errorf("%d connections and %d ended, want %d; the first is known: %v", len(c.byNumber), len(c.ended), maxEnded, known)
	}
	if one, known := c.find(last); !known || one.Ended != began {
		t.Errorf("the last: %+v", one)
	}
	for _, maxHold := range []time.Duration{0, time.Minute, time.Hour} {
		want := max(maxHold, codec.MaxLease*time.Second)
		if got := (&Server{cfg: Config{MaxHold: maxHold}}).longestHold(); got != want {
			t.Errorf("with a MAX_HOLD of %v a lock lasts for up to %v, want %v", maxHold, got, want)
		}
	}
	s := &session{}
	c.add(s, began)
	c.end(s, began.Add(codec.MaxLease*time.Second+1), codec.MaxLease*time.Second)
	if len(c.byNumber) != 0 {
		t.Errorf("%d connections are known when no lease of theirs can be left", len(c.byNumber))
	}
}

// A connection that only takes over a channel closes at once. Its client is still connected by an earlier one.
func TestAHolderIsShownByItsLatestLiveConnection(t *testing.T) {
	now, client := time.Now(), replica.NewClient([codec.ClientIDSize]byte{1}, "job")
	c := connections{}
	connect := func(granted bool) *session {
		s := &session{client: client, wasGranted: granted}
		c.add(s, now)
		c.identify(s)
		return s
	}
	first := connect(true)
	want := func(s *session) {
		t.Helper()
		if got, _ := c.resolveHolder(first.number, client); got != s.number {
			t.Errorf("the holder shows as connection %d, want %d", got, s.number)
		}
	}
	inUse := connect(true)
	c.end(first, now, time.Hour)
	for _, granted := range []bool{false, true} {
		c.end(connect(granted), now, time.Hour)
		want(inUse)
	}
	c.end(inUse, now, time.Hour)
	want(inUse)
	next := connect(true)
	c.end(next, now, time.Hour)
	want(next)
	last := connect(false)
	want(last)
	c.end(last, now.Add(2*time.Hour), time.Hour)
	if len(c.byClient) != 0 {
		t.Errorf("%d clients are known without a connection", len(c.byClient))
	}
}

// In a cluster an operator's release goes through the log, and only the leader has one.
func TestFreeInACluster(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, nil)
		p := dial(t, srv)
		p.sendAcquire(1, 0, 250, "k")
		dst, _ := srv.shardOf([]byte("k"))
		log.awaitTurns(srv.loops[dst], 1)
		log.confirmLoop(srv.loops[dst])
		token := p.wantReply(codec.OpGranted).Token
		type outcome struct {
			freed bool
			err   error
		}
		done := make(chan outcome, 1)
		go func() {
			freed, err := srv.Free(context.Background(), "k", token)
			done <- outcome{freed, err}
		}()
		log.awaitTurns(srv.loops[dst], 2)
		awaitLoopsIdle(srv)
		select {
		case o := <-done:
			t.Fatalf("freed before the log has it: %+v", o)
		default:
		}
		log.confirmLoop(srv.loops[dst])
		confirmed := <-done
		if confirmed.err != nil {
			t.Fatalf("Free failed after the log confirmed it: %v", confirmed.err)
		}
		if !confirmed.freed {
			t.Fatal("Free returned false after the log confirmed it, want true")
		}
		awaitLoopsIdle(srv)
		awaitNoPendingRequests(t, srv)

		// If leadership is lost before the log confirms the release, its outcome is unknown.
		p.sendAcquire(1, 0, 250, "k")
		log.awaitTurns(srv.loops[dst], 3)
		log.confirmLoop(srv.loops[dst])
		token = p.wantReply(codec.OpGranted).Token
		go func() {
			freed, err := srv.Free(context.Background(), "k", token)
			done <- outcome{freed, err}
		}()
		log.awaitTurns(srv.loops[dst], 4)
		srv.Depose(1, log.withPendingProposed("10.0.0.9:1"))
		unconfirmed := <-done
		if unconfirmed.freed {
			t.Fatal("Free returned true after leadership was lost, want false")
		}
		if !errors.Is(unconfirmed.err, ErrUnknown) {
			t.Fatalf("Free's error after leadership was lost is %v, want ErrUnknown", unconfirmed.err)
		}
		awaitLoopsIdle(srv)
		if _, err := srv.Free(context.Background(), "k", token); !errors.Is(err, replica.ErrNotLeader) {
			t.Errorf("a follower: %v", err)
		}
		if err := srv.Locks(context.Background(), func(*Lock) {}); !errors.Is(err, replica.ErrNotLeader) {
			t.Errorf("a follower: %v", err)
		}
	})
}

// Operators see a client that hangs, with the keys that it waits for, and can disconnect it.
func TestOperatorsListAndCloseConnections(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 3 })
	holder, waiter := dial(t, srv), dial(t, srv)
	for n := range 7 {
		holder.sendAcquire(1, 0, 250, fmt.Sprint("key-", n))
		holder.wantReply(codec.OpGranted)
		waiter.sendAcquire(2, 200, 250, fmt.Sprint("key-", n))
	}
	var seen LiveConnection
	awaitTrue(t, "all wait", func() bool {
		all, err := srv.Connections(t.Context())
		if err != nil {
			t.Fatalf("listing the connections: %v", err)
		}
		if len(all) != 2 {
			t.Fatalf("the server lists %d connections, want 2", len(all))
		}
		for _, one := range all {
			if one.Addr.String() == waiter.LocalAddr().String() {
				seen = one
			}
		}
		return seen.Awaits == 7
	})
	if len(seen.Awaited) != awaitedShown {
		t.Errorf("the waiter's connection shows the awaited keys %q, want %d of them", seen.Awaited, awaitedShown)
	}
	if seen.Unread != 0 {
		t.Errorf("the waiter's connection has %d unread bytes, want 0", seen.Unread)
	}
	if seen.Started.IsZero() {
		t.Error("the waiter's connection has no start time, want one")
	}
	if found, err := srv.EndConnection(t.Context(), seen.Number); !found || err != nil {
		t.Fatal(found, err)
	}
	if _, err := waiter.readReply(); err == nil {
		t.Error("the connection was not closed")
	}
	awaitTrue(t, "its waiters are gone", func() bool { return srv.budgets.Waiters.Used() == 0 })
	if found, err := srv.EndConnection(t.Context(), seen.Number); found || err != nil {
		t.Errorf("ended twice: %v %v", found, err)
	}
	awaitTrue(t, "it is counted as ended by an operator", func() bool { return srv.Snapshot(t.Context(), 0).sessionsEndedBy(EndOperator) == 1 })
	holder.sendAcquire(1, 0, 250, "key-8")
	holder.wantReply(codec.OpGranted)
}

// A loop lists its connections in batches, and leaves none out.
func TestConnectionListIsCompleteAcrossBatches(t *testing.T) {
	srv := startServer(t, func(c *Config) { c.Loops = 1 })
	for range connectionsPerTurn + 1 {
		dial(t, srv)
	}
	awaitTrue(t, "all are listed", func() bool {
		all, err := srv.Connections(t.Context())
		return err == nil && len(all) == connectionsPerTurn+1
	})
}

func TestScanGoesOnAtItsCursor(t *testing.T) {
	const keys = 3 * shard.ListPiece
	srv := startServer(t, func(c *Config) { c.Loops, c.MaxKeys = 2, 2*keys })
	c := dial(t, srv)
	for i := range keys {
		c.mustAcquire(0, 250, fmt.Sprint("key-", i))
	}
	scan := func(from Cursor, most int) (next Cursor, seen map[string]bool) {
		seen = map[string]bool{}
		next, err := srv.LocksFrom(t.Context(), from, func(hold *Lock) bool {
			if len(seen) == most {
				return false
			}
			seen[string(hold.Key)] = true
			return true
		})
		if err != nil {
			t.Fatal(err)
		}
		return next, seen
	}
	cursor, first := scan(Cursor{}, keys-10)
	_, rest := scan(cursor, keys)
	if len(rest) > 10+shard.ListPiece {
		t.Errorf("the scan of the last 10 holds reports %d, want at most %d", len(rest), 10+shard.ListPiece)
	}
	maps.Copy(first, rest)
	if len(first) != keys {
		t.Errorf("both scans together report %d keys, want %d", len(first), keys)
	}
	ofOtherProcess, ofOtherEpoch := cursor, cursor
	ofOtherProcess.Started++
	ofOtherEpoch.Epoch++
	for _, foreign := range []Cursor{ofOtherProcess, ofOtherEpoch} {
		if _, seen := scan(foreign, keys); len(seen) != keys {
			t.Errorf("a scan from %+v reports %d keys, want all %d", foreign, len(seen), keys)
		}
	}
}
