package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/loop"
)

func TestFreeMatching(t *testing.T) {
	now, set := time.Now(), []string{"a", "b/set"}
	locks := []loop.Lock{
		{Key: []byte("b/1"), Token: 1, Granted: now, Name: "cron"},
		{Key: []byte("b/10"), Token: 2, Granted: now, Name: "web"},
		{Key: []byte("a"), Token: 3, Granted: now, Name: "cron", Set: set},
		{Key: []byte("b/set"), Token: 3, Granted: now, Name: "cron", Set: set},
		{Key: []byte("b/reserved"), Granted: now, Name: "cron", Set: []string{"b/reserved", "z"}, Reserved: true},
		{Key: []byte("b/unknown"), Token: 4},
	}
	const local = "127.0.0.1:9"
	for _, c := range []struct {
		remote, body string
		code         int
		freed        string
	}{
		{local, `{"prefix": "b/"}`, 200, ""},
		{local, `{"prefix": "b/", "up_to_token": "9"}`, 200, "b/1 b/10 a"},
		{local, `{"prefix": "b/", "up_to_token": "2"}`, 200, "b/1 b/10"},
		{local, `{"prefix": "b/1", "holder": "cro", "up_to_token": "9"}`, 200, "b/1"},
		{local, `{"key": "b/1", "up_to_token": "9"}`, 200, "b/1"},
		{local, `{"prefix": "b/", "up_to_token": "9", "cursor": "next"}`, 400, ""},
		{local, `{"up_to_token": "9"}`, 400, ""},
		{"10.0.0.9:9", `{"prefix": "b/", "up_to_token": "9"}`, 403, ""},
	} {
		source := newFake()
		source.locks = locks
		r, w := httptest.NewRequest("POST", "/keys/free-matching", strings.NewReader(c.body)), httptest.NewRecorder()
		r.RemoteAddr = c.remote
		r.Header.Set("Content-Type", "application/json")
		if newServer(t, source).Handler().ServeHTTP(w, r); w.Code != c.code || strings.Join(source.freed, " ") != c.freed {
			t.Errorf("%s from %s: %d, freed %q", c.body, c.remote, w.Code, source.freed)
		}
	}
}

// countingSource counts the holds that scans report.
type countingSource struct {
	*fakeSource
	scanned *int
}

func (c countingSource) Locks(ctx context.Context, f func(*loop.Lock)) error {
	*c.scanned += len(c.locks)
	return c.fakeSource.Locks(ctx, f)
}

func (c countingSource) LocksFrom(ctx context.Context, at loop.Cursor, f func(*loop.Lock) bool) (loop.Cursor, error) {
	return c.fakeSource.LocksFrom(ctx, at, func(hold *loop.Lock) bool {
		*c.scanned++
		return f(hold)
	})
}

func TestAllBatchesTogetherScanTheKeysOnce(t *testing.T) {
	const matching, batches = 6 * freedPerCursor, 6
	source := countingSource{newFake(), new(0)}
	for i := range 2 * matching {
		source.locks = append(source.locks, loop.Lock{Key: fmt.Append(nil, i%2, "/", i), Token: uint64(i + 1), Granted: started})
	}
	s := newServer(t, source)
	want := api.FreeMatching{Prefix: "1/"}
	for range 1 + batches {
		body, _ := json.Marshal(want)
		r, w := httptest.NewRequest("POST", "/keys/free-matching", bytes.NewReader(body)), httptest.NewRecorder()
		r.RemoteAddr = "127.0.0.1:9"
		r.Header.Set("Content-Type", "application/json")
		s.Handler().ServeHTTP(w, r)
		var answer api.Matching
		if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil {
			t.Fatal(err)
		}
		want.UpToToken, want.Cursor = answer.LastToken, answer.Cursor
	}
	if len(source.freed) != matching {
		t.Errorf("%d holds were freed, want %d", len(source.freed), matching)
	}
	if most := 2*len(source.locks) + batches; *source.scanned > most {
		t.Errorf("the preview and the batches scanned %d holds, want at most %d", *source.scanned, most)
	}
}
