package loop

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"ticketing.example/codec"
)

// These tests are about grants whose holds end while they wait for the disk.

// startWithHungWrite returns a server whose disk finishes no write until endWrite. Its pause does not cover the lease
// of acquireFrame, so such grants wait.
func startWithHungWrite(t *testing.T) (srv *Server, endWrite func()) {
	t.Helper()
	srv = startWithStateDir(t, newStateDir(t))
	srv.persister.writeMu.Lock()
	endWrite = sync.OnceFunc(srv.persister.writeMu.Unlock)
	t.Cleanup(endWrite)
	return srv, endWrite
}

// awaitHolders waits until the server has decided this many holds of key.
func awaitHolders(t *testing.T, p *testClient, key string, holders int) {
	t.Helper()
	awaitTrue(t, fmt.Sprintf("%q has %d holders", key, holders), func() bool { return int(p.inspect(key).Holders) == holders })
}

func TestACancelRefusesAWaitingGrantAtOnce(t *testing.T) {
	srv, _ := startWithHungWrite(t)
	set, keys := keySetAcrossLoops(srv)
	p, observer := dialLevel2(t, srv, "a"), dialLevel2(t, srv, "observer")
	for _, c := range []struct {
		keys, firstKey string
		limit          uint16
	}{{"k", "k", 1}, {"pool", "pool", 3}, {"read", "read", codec.LimitShared}, {set, keys[0], 1}} {
		p.send(acquireFrame(1, 0, c.limit, c.keys))
		awaitHolders(t, observer, c.firstKey, 1)
		p.exchange(codec.AppendCancel(nil, 1, c.keys), codec.OpBusy, codec.OpCancelled)
	}
	awaitNoKeys(t, srv)
}

func TestAnOperatorRefusesAWaitingGrantAtOnce(t *testing.T) {
	srv, endWrite := startWithHungWrite(t)
	p := dialLevel2(t, srv, "a")
	p.send(acquireFrame(1, 0, 1, "k"))
	awaitHolders(t, p, "k", 1)
	lock, _, _, _ := srv.Lock(t.Context(), "k", 0)
	var operator sync.WaitGroup
	defer operator.Wait()
	defer endWrite()
	operator.Go(func() { _, _ = srv.Free(t.Context(), "k", lock.Token) }) // its own answer waits for the disk
	p.wantReply(codec.OpBusy)
}

// Cancels that waited behind a grant would take memory that no limit counts.
func TestNoCancelWaitsBehindAGrant(t *testing.T) {
	const cancels = 1000
	srv, endWrite := startWithHungWrite(t)
	p := dialLevel2(t, srv, "a")
	p.send(acquireFrame(1, 0, 1, "k"))
	p.send(bytes.Repeat(codec.AppendCancel(nil, 2, "k"), cancels))
	for range cancels {
		p.wantReply(codec.OpCancelled)
	}
	endWrite()
	p.wantReply(codec.OpGranted)
}

func TestOtherGrantsOutlastTheWithdrawnOnes(t *testing.T) {
	srv, endWrite := startWithHungWrite(t)
	p := dialLevel2(t, srv, "a")
	for owner := range uint64(6) {
		p.send(acquireFrame(owner+1, 0, 6, "pool"))
	}
	for _, owner := range []uint64{1, 6, 5, 3} { // the queue's first and last, and some that have moved in it
		p.send(codec.AppendCancel(nil, owner, "pool"))
		if got := p.wantReply(codec.OpBusy).Owner; got != owner {
			t.Errorf("owner %d is refused, want %d", got, owner)
		}
		p.wantReply(codec.OpCancelled)
	}
	endWrite()
	granted := []uint64{p.wantReply(codec.OpGranted).Owner, p.wantReply(codec.OpGranted).Owner}
	slices.Sort(granted)
	if want := []uint64{2, 4}; !slices.Equal(granted, want) {
		t.Errorf("the owners %v are granted, want %v", granted, want)
	}
}

// The cancel notices that the holder's lease has expired, which grants the key to the attempt that it then cancels.
func TestAGrantThatItsOwnCancelCausesDoesNotWait(t *testing.T) {
	srv := startWithStateDir(t, newStateDir(t))
	p := dialLevel2(t, srv, "a")
	p.mustAcquire(0, 100, "k")
	srv.persister.writeMu.Lock()
	defer srv.persister.writeMu.Unlock()
	p.send(acquireFrame(2, 600, 1, "k"))
	awaitWaiters(t, srv, 1)
	srv.clockOffset.Add(int64(100 * time.Second)) // unlike advanceClock, this fires no alarm
	p.exchange(codec.AppendCancel(nil, 2, "k"), codec.OpBusy, codec.OpCancelled)
}
