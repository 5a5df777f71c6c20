package admin

import (
	"context"
	"testing"
	"time"

	"ticketing.example/loop"
)

// laggingSource shows a key of a freed set as still reserved at first, as a loop does that has yet to hear of the free.
type laggingSource struct {
	*fakeSource
	staleLooks int
}

func (l *laggingSource) Lock(ctx context.Context, key string, waiters int) (loop.Lock, []loop.Waiting, bool, error) {
	if l.staleLooks == 0 {
		return l.fakeSource.Lock(ctx, key, waiters)
	}
	l.staleLooks--
	return loop.Lock{Key: []byte(key), Set: []string{"a", "b"}, Reserved: true, Granted: time.Now()}, nil, true, nil
}

func TestFreedKeyIsDescribedOnceItsLoopHasHeard(t *testing.T) {
	source := &laggingSource{fakeSource: paused(), staleLooks: 3}
	source.locks = []loop.Lock{{Key: []byte("b"), Token: 9000, Waiters: 1}}
	got := newServer(t, source).describeFreedKey(t.Context(), "b", &loop.Lock{Set: []string{"a", "b"}})
	if got.UnknownToken != 9000 {
		t.Errorf("the key %s, and the token to free it is %d, want 9000", got.Outcome, got.UnknownToken)
	}
}
