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

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
	"ticketing.example/loop"
)

func readKeys(t *testing.T, s *Server, path string) api.Keys {
	t.Helper()
	code, body, _ := request(t, s, "GET", path)
	if code != 200 {
		t.Fatalf("GET %s: status is %d, want 200; body: %s", path, code, body)
	}
	var keys api.Keys
	if err := json.Unmarshal([]byte(body), &keys); err != nil {
		t.Fatalf("GET %s: cannot decode %q: %v", path, body, err)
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
				type counts struct{ held, matching, offset, listed int }
				got := counts{held: page.Held, matching: page.Matching, offset: page.Offset, listed: len(page.Keys)}
				want := counts{held: 1000, matching: matching, offset: len(seen), listed: min(130, matching-len(seen))}
				if got != want {
					t.Fatalf("search for %q, sorted by %s: the page's counts are %+v, want %+v", text, order, got, want)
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
	if len(keys) != 1 {
		t.Fatalf("the answer lists %d keys, want 1", len(keys))
	}
	k := keys[0]
	if want := uint64(math.MaxInt64 - 3); k.Token != want {
		t.Errorf("token is %d, want %d", k.Token, want)
	}
	if k.Owner == nil {
		t.Fatal("the key has no owner, want one")
	}
	if want := uint64(math.MaxUint64 - 3); *k.Owner != want {
		t.Errorf("owner is %d, want %d", *k.Owner, want)
	}
	if k.Holder == nil {
		t.Fatal("the key has no holder, want one")
	}
	if want := "10.0.0.7:3"; k.Holder.Address != want {
		t.Errorf("holder's address is %q, want %q", k.Holder.Address, want)
	}
	if want := "reports"; k.Holder.Name != want {
		t.Errorf("holder's name is %q, want %q", k.Holder.Name, want)
	}

	if len(k.Queue) != 2 {
		t.Fatalf("the queue has %d waiters, want 2", len(k.Queue))
	}
	since := time.Since(now).Seconds()
	first, second := k.Queue[0], k.Queue[1]
	if first.Owner != 8 {
		t.Errorf("first waiter's owner is %d, want 8", first.Owner)
	}
	if first.Client == nil {
		t.Fatal("first waiter has no client, want one")
	}
	if want := "10.0.0.7:9"; first.Client.Address != want {
		t.Errorf("first waiter's address is %q, want %q", first.Client.Address, want)
	}
	if first.WaitedSeconds < 3 || first.WaitedSeconds > 3+since {
		t.Errorf("first waiter has waited %v s, want 3..%v", first.WaitedSeconds, 3+since)
	}
	if first.LeftSeconds < 60-since || first.LeftSeconds > 60 {
		t.Errorf("first waiter has %v s left, want %v..60", first.LeftSeconds, 60-since)
	}
	if second.Client != nil {
		t.Errorf("second waiter's client is %+v, want none, because its connection is unknown", *second.Client)
	}

	inherited := readKeys(t, s, "/keys?key=Tenant-0/job-0").Keys[0]
	if inherited.Owner != nil {
		t.Errorf("a key of an earlier leader has the owner %d, want none", *inherited.Owner)
	}
	if inherited.Holder != nil {
		t.Errorf("a key of an earlier leader has the holder %+v, want none", *inherited.Holder)
	}
	if want := "became leader"; !strings.Contains(inherited.HolderUnknown, want) {
		t.Errorf("a key of an earlier leader: holder_unknown is %q, want it to contain %q", inherited.HolderUnknown, want)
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
		"no JSON":          {"127.0.0.1:9", "", `key`, nil, 400, "must be one JSON object"},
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
		if w.Code != c.code {
			t.Errorf("%s: status is %d, want %d; body: %s", name, w.Code, c.code, w.Body)
		}
		if !strings.Contains(w.Body.String(), c.says) {
			t.Errorf("%s: body is %q, want it to contain %q", name, w.Body, c.says)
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
		if code != 200 {
			t.Fatalf("/connections%s: status is %d, want 200; body: %s", query, code, body)
		}
		var answer api.Connections
		if err := json.Unmarshal([]byte(body), &answer); err != nil {
			t.Fatalf("/connections%s: cannot decode %q: %v", query, body, err)
		}
		if answer.Open != 3 {
			t.Fatalf("/connections%s counts %d open connections, want 3", query, answer.Open)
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
	if code := end("10.0.0.9:1", `{"number":3,"address":"10.0.0.7:3"}`); code != 403 {
		t.Errorf("another host's request to close a connection: status is %d, want 403", code)
	}
	if code := end("127.0.0.1:1", `{"number":3,"address":"10.0.0.7:4"}`); code != 409 {
		t.Errorf("closing a connection under a wrong address: status is %d, want 409", code)
	}
	if code := end("127.0.0.1:1", `{"number":2,"address":"10.0.0.7:2"}`); code != 409 {
		t.Errorf("closing an unknown connection: status is %d, want 409", code)
	}
	if len(source.freed) != 0 {
		t.Errorf("the refused requests closed the connections %v, want none", source.freed)
	}
	if code := end("127.0.0.1:1", `{"number":3,"address":"10.0.0.7:3"}`); code != 200 {
		t.Errorf("closing a connection: status is %d, want 200", code)
	}
	if len(source.freed) != 1 {
		t.Errorf("the closed connections are %v, want exactly one", source.freed)
	}
}

// A client may choose the owner 0.
func TestLostOwnerIsLeftOut(t *testing.T) {
	source := newFake()
	source.locks = []loop.Lock{{Key: []byte("lost"), Name: "job", OwnerLost: true}, {Key: []byte("zero"), Name: "job"}}
	keys := readKeys(t, newServer(t, source), "/keys").Keys
	if len(keys) != 2 {
		t.Fatalf("the answer lists %d keys, want 2", len(keys))
	}
	if keys[0].Owner != nil {
		t.Errorf("key %q has the owner %d, want none, because it was lost", keys[0].Key, *keys[0].Owner)
	}
	if keys[1].Owner == nil {
		t.Errorf("key %q has no owner, want one, because 0 is a valid owner", keys[1].Key)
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

func (f *fakeSource) Holders(_ context.Context, key string, limit int) ([]loop.Lock, error) {
	holders := slices.DeleteFunc(slices.Clone(f.locks), func(l loop.Lock) bool { return string(l.Key) != key })
	return holders[:min(limit, len(holders))], nil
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
