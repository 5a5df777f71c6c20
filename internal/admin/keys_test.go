package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/internal/admin/api"
	"ticketing.example/loop"
)

func readKeys(t *testing.T, s *Server, path string) api.Keys {
	t.Helper()
	code, body, _ := request(t, s, "GET", path)
	var keys api.Keys
	if err := json.Unmarshal([]byte(body), &keys); err != nil || code != 200 {
		t.Fatalf("%s: %d %v %s", path, code, err, body)
	}
	return keys
}

// manyLocks are held keys in no order, with different numbers in every field.
func manyLocks(n int) (locks []loop.Lock) {
	now := time.Now()
	for i := range n {
		held := time.Duration(rand.IntN(200_000)) * time.Millisecond
		one := loop.Lock{
			Key: fmt.Appendf(nil, "Tenant-%d/job-%d", i%7, i), Token: math.MaxInt64 - uint64(i), Owner: math.MaxUint64 - uint64(i),
			Connection: uint32(i), Granted: now.Add(-held), Ends: now.Add(250*time.Second - held/2),
		}
		if i%3 == 0 {
			one.Waiters, one.WaitingSince = 1+rand.IntN(20), now.Add(-held/3)
		}
		if i%3 == 1 {
			one.GaveUp = now.Add(-held / 4)
		}
		locks = append(locks, one)
	}
	return locks
}

// Pages of a search are what sorting everything gives.
func TestSearchKeys(t *testing.T) {
	source := newFake()
	source.locks = manyLocks(1000)
	s := newServer(t, source)
	for order, before := range map[string]func(a, b api.Key) int{
		"age":     func(a, b api.Key) int { return cmp.Compare(b.HeldSeconds, a.HeldSeconds) },
		"left":    func(a, b api.Key) int { return cmp.Compare(a.LeftSeconds, b.LeftSeconds) },
		"waiters": func(a, b api.Key) int { return cmp.Compare(b.Waiters, a.Waiters) },
		"wait": func(a, b api.Key) int {
			if a.Waiters > 0 || b.Waiters > 0 {
				return cmp.Compare(b.LongestWaitSeconds, a.LongestWaitSeconds)
			}
			return cmp.Or(cmp.Compare(oneIf(a.GaveUp.IsZero()), oneIf(b.GaveUp.IsZero())), cmp.Compare(b.HeldSeconds, a.HeldSeconds))
		},
	} {
		for text, matching := range map[string]int{"": 1000, "tenant-3/": 143, "job-999": 1, "nothing": 0} {
			seen := map[string]bool{}
			for len(seen) < matching {
				var last api.Key // compared only within a page, because ages grow between requests
				page := readKeys(t, s, fmt.Sprintf("/keys?sort=%s&text=%s&offset=%d&limit=%d", order, text, len(seen), 130))
				if page.Held != 1000 || page.Matching != matching || page.Offset != len(seen) || len(page.Keys) != min(130, matching-len(seen)) {
					t.Fatalf("%s %q: %d keys of %d at %d, %d held", order, text, len(page.Keys), page.Matching, page.Offset, page.Held)
				}
				for _, k := range page.Keys {
					if seen[k.Key] || !strings.Contains(strings.ToLower(k.Key), text) {
						t.Fatalf("%s %q: %s is wrong here, or comes twice", order, text, k.Key)
					}
					if last.Key != "" && before(last, k) > 0 {
						t.Fatalf("%s %q: %+v before %+v", order, text, last, k)
					}
					seen[k.Key], last = true, k
				}
			}
		}
	}
}

func TestOneKey(t *testing.T) {
	source := newFake()
	source.locks = manyLocks(4)
	now := time.Now()
	source.queue = []loop.Waiting{{Owner: 8, Connection: 9, Since: now.Add(-3 * time.Second), Ends: now.Add(time.Minute)}, {Owner: 9, Connection: 2}}
	s := newServer(t, source)
	keys := readKeys(t, s, "/keys?key=Tenant-3/job-3").Keys
	if len(keys) != 1 || len(keys[0].Queue) != 2 {
		t.Fatalf("%+v", keys)
	}
	k := keys[0]
	if k.Token != math.MaxInt64-3 || k.Owner == nil || *k.Owner != math.MaxUint64-3 || k.Holder == nil || k.Holder.Address != "10.0.0.7:3" || k.Holder.Name != "reports" {
		t.Errorf("%+v", k)
	}
	since := time.Since(now).Seconds()
	if w := k.Queue[0]; w.Owner != 8 || w.Client.Address != "10.0.0.7:9" || k.Queue[1].Client != nil ||
		w.WaitedSeconds < 3 || w.WaitedSeconds > 3+since || w.LeftSeconds > 60 || w.LeftSeconds < 60-since {
		t.Errorf("%+v", k.Queue)
	}
	if k := readKeys(t, s, "/keys?key=Tenant-0/job-0").Keys[0]; k.Owner != nil || k.Holder != nil || !strings.Contains(k.HolderUnknown, "became leader") {
		t.Errorf("a key of an earlier leader: %+v", k)
	}
	if keys := readKeys(t, s, "/keys?key=Tenant-3").Keys; keys == nil || len(keys) != 0 {
		t.Errorf("a key that is not held: %+v", keys)
	}
}

func TestFreeKey(t *testing.T) {
	for name, c := range map[string]struct {
		remote, token, body string
		err                 error
		code                int
		says                string
	}{
		"its token":        {"127.0.0.1:9", "", `{"key":"Tenant-0/job-0","token":"9223372036854775807"}`, nil, 200, ""},
		"another token":    {"127.0.0.1:9", "", `{"key":"Tenant-0/job-0","token":"9223372036854775806"}`, nil, 409, "does not hold the key any more"},
		"a free key":       {"127.0.0.1:9", "", `{"key":"Tenant-0","token":"9223372036854775807"}`, nil, 409, "does not hold the key any more"},
		"from elsewhere":   {"10.0.0.9:9", "", `{"key":"Tenant-0/job-0","token":"9223372036854775807"}`, nil, 403, "admin token"},
		"with the token":   {"10.0.0.9:9", "s3cret", `{"key":"Tenant-0/job-0","token":"9223372036854775807"}`, nil, 200, ""},
		"no JSON":          {"127.0.0.1:9", "", `key`, nil, 400, "invalid request body"},
		"a follower":       {"127.0.0.1:9", "", `{"key":"Tenant-0/job-0","token":"1"}`, replica.ErrNotLeader, 409, "not the leader"},
		"the lead is lost": {"127.0.0.1:9", "", `{"key":"Tenant-0/job-0","token":"1"}`, loop.ErrUnknown, 504, "may have been made"},
	} {
		source := newFake()
		source.locks, source.err = manyLocks(1), c.err
		s := newServer(t, source)
		s.token = []byte("s3cret")
		r := httptest.NewRequest("POST", "/keys/free", strings.NewReader(c.body))
		r.RemoteAddr = c.remote
		r.Header.Set("Content-Type", "application/json")
		if c.token != "" {
			r.Header.Set("Authorization", "Bearer "+c.token)
		}
		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, r)
		if w.Code != c.code || !strings.Contains(w.Body.String(), c.says) {
			t.Errorf("%s: %d %s", name, w.Code, w.Body)
		}
		if freed := slices.Contains(source.freed, "Tenant-0/job-0"); freed != (c.code == 200) {
			t.Errorf("%s: freed %v", name, source.freed)
		}
	}
}

func TestConnections(t *testing.T) {
	source := newFake()
	s := newServer(t, source)
	for query, want := range map[string][]uint32{"": {5, 3, 1}, "?limit=2": {5, 3}, "?text=:3": {3}, "?text=REPORTS": {5, 3, 1}, "?text=x": {}} {
		code, body, _ := request(t, s, "GET", "/connections"+query)
		var answer api.Connections
		if err := json.Unmarshal([]byte(body), &answer); err != nil || code != 200 || answer.Open != 3 {
			t.Fatalf("%d %v %s", code, err, body)
		}
		got := []uint32{}
		for _, c := range answer.Connections {
			got = append(got, c.Number)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: %v, want %v", query, got, want)
		}
	}
	end := func(remote, body string) int {
		r := httptest.NewRequest("POST", "/connections/end", strings.NewReader(body))
		r.RemoteAddr = remote
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		s.Handler().ServeHTTP(w, r)
		return w.Code
	}
	if a, b, c := end("10.0.0.9:1", `{"number":3,"address":"10.0.0.7:3"}`), end("127.0.0.1:1", `{"number":3,"address":"10.0.0.7:4"}`),
		end("127.0.0.1:1", `{"number":2,"address":"10.0.0.7:2"}`); a != 403 || b != 409 || c != 409 || len(source.freed) != 0 {
		t.Errorf("%d %d %d, ended %v", a, b, c, source.freed)
	}
	if code := end("127.0.0.1:1", `{"number":3,"address":"10.0.0.7:3"}`); code != 200 || len(source.freed) != 1 {
		t.Errorf("%d, ended %v", code, source.freed)
	}
}

// A client may choose the owner 0.
func TestLostOwnerIsLeftOut(t *testing.T) {
	source := newFake()
	source.locks = []loop.Lock{{Key: []byte("lost"), Name: "job", OwnerLost: true}, {Key: []byte("zero"), Name: "job"}}
	if keys := readKeys(t, newServer(t, source), "/keys").Keys; len(keys) != 2 || keys[0].Owner != nil || keys[1].Owner == nil {
		t.Errorf("%+v", keys)
	}
}

func (s *Server) findBlocked(ctx context.Context, now time.Time) []blockedKey {
	s.scanKeys(ctx, now)
	return *s.blocked.Load()
}

// A key is blocked if one client holds it for long and others want it: they wait for it, or ask again and again.
func TestBlockedKeys(t *testing.T) {
	source, now := newFake(), time.Now()
	source.locks = []loop.Lock{
		{Key: []byte("no client wants it"), Granted: now.Add(-5 * time.Hour)},
		{Key: []byte("c\n"), Granted: now.Add(-2 * time.Hour), Waiters: 1},
		{Key: []byte("b"), Granted: now.Add(-3 * time.Hour), Waiters: 5},
		{Key: []byte("held by an unknown client"), Waiters: 5},
		{Key: []byte("asked for long ago"), Granted: now.Add(-5 * time.Hour), GaveUp: now.Add(-2 * time.Minute)},
		{Key: []byte("a"), Granted: now.Add(-4 * time.Hour), GaveUp: now.Add(-30 * time.Second)},
		{Key: []byte("held for a short time"), Granted: now.Add(-blockedMinHold + 1), Waiters: 5},
		{Key: []byte("d"), Granted: now.Add(-blockedMinHold), Waiters: 5},
	}
	s := newServer(t, source)
	blocked := s.findBlocked(t.Context(), now)
	if want := []blockedKey{{"a", 4 * time.Hour}, {"b", 3 * time.Hour}, {"c\n", 2 * time.Hour}, {"d", blockedMinHold}}; !slices.Equal(blocked, want) {
		t.Errorf("blocked: %v, want %v", blocked, want)
	}
	s.blocked.Store(&blocked)
	if got, _ := scrape(t, s); got[`ticketing_blocked_seconds{key=c\n}`] != 7200 || got["ticketing_blocked_seconds{key=d}"] != 300 {
		t.Errorf("the metrics do not have the blocked keys: %v", got)
	}
	for range maxBlockedKeys {
		source.locks = append(source.locks, loop.Lock{Key: fmt.Append(nil, "more", len(source.locks)), Granted: now.Add(-210 * time.Minute), Waiters: 1})
	}
	if blocked = s.findBlocked(t.Context(), now); len(blocked) != maxBlockedKeys || blocked[0].key != "a" || blocked[9].held != 210*time.Minute {
		t.Errorf("of many: %v", blocked)
	}
	left := uint64(0)
	source.snap = func(int) loop.Snapshot { // no client waits at this moment
		snap := busySnapshot(0)
		snap.Gauges[1].Used, snap.Loops[0].Shard.Left = 0, left
		return snap
	}
	s.findBlocked(t.Context(), now)
	for _, left = range []uint64{0, 1} { // clients that gave up by disconnecting
		if blocked = s.findBlocked(t.Context(), now); (len(blocked) > 0) != (left > 0) {
			t.Errorf("%d clients have given up since the last look: %v", left, blocked)
		}
	}
	source.err = replica.ErrNotLeader
	if blocked = s.findBlocked(t.Context(), now); len(blocked) != 0 {
		t.Errorf("a follower has blocked keys: %v", blocked)
	}
}

func (f *fakeSource) Holders(_ context.Context, key string, _ int) ([]loop.Lock, error) {
	return slices.DeleteFunc(slices.Clone(f.locks), func(l loop.Lock) bool { return string(l.Key) != key }), nil
}

func TestSharedKeyIsOneSeries(t *testing.T) {
	source, now := newFake(), time.Now()
	for _, token := range []uint64{2, 1, 3} {
		granted := now.Add(-time.Hour / time.Duration(token))
		source.locks = append(source.locks, loop.Lock{Key: []byte("pool"), Token: token, Granted: granted, Limit: 3, Holders: 3, Waiters: 1})
	}
	source.locks = append(source.locks,
		loop.Lock{Key: []byte("done"), Granted: now.Add(-time.Hour), GaveUp: now, Kept: true},
		loop.Lock{Key: []byte("part"), Granted: now.Add(-time.Hour), Waiters: 1, Reserved: true})
	if got := newServer(t, source).findBlocked(t.Context(), now); !slices.Equal(got, []blockedKey{{"pool", time.Hour}}) {
		t.Errorf("blocked: %v", got)
	}
}
