package admin

import (
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"testing"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
	"ticketing.example/loop"
	"ticketing.example/server/history"
	"ticketing.example/shard"
)

// newServerWithWorkers has the workers w0 to w11. Worker i holds i+1 shards, on the connection 2i+1.
func newServerWithWorkers(t *testing.T) (*Server, *fakeSource) {
	source, now := soundSource(), time.Now()
	for worker := range 12 {
		for i := range worker + 1 {
			source.locks = append(source.locks, loop.Lock{
				Key: fmt.Appendf(nil, "shard/%d-%d", worker, i), Token: uint64(len(source.locks) + 1), Name: fmt.Sprint("w", worker),
				Connection: uint32(2*worker + 1), Granted: now.Add(-time.Hour), Ends: now.Add(time.Duration(1+i)*time.Hour + time.Minute/2),
			})
		}
	}
	return newServer(t, source), source
}

func TestKeysAreCountedByHolder(t *testing.T) {
	s, source := newServerWithWorkers(t)
	now := time.Now()
	source.locks = append(source.locks,
		loop.Lock{Key: []byte("x/pool"), Token: 101, Name: "w0", Granted: now, Holders: 3},
		loop.Lock{Key: []byte("x/pool"), Token: 102, Name: "w0", Granted: now, Holders: 3},
		loop.Lock{Key: []byte("x/pool"), Token: 103, Name: "w0", User: "other", Granted: now, Holders: 3},
		loop.Lock{Key: []byte("x/unnamed"), Token: 104, Connection: 1, Granted: now},
		loop.Lock{Key: []byte("x/kept"), Token: 105, Name: "done", Granted: now, Kept: true},
		loop.Lock{Key: []byte("x/reserved"), Name: "waits", Granted: now, Reserved: true})
	for query, c := range map[string]struct {
		want []api.HolderCount
		more int
	}{
		"limit=2":          {[]api.HolderCount{{Name: "w11", Keys: 12}, {Name: "w10", Keys: 11}}, 12},
		"text=-10":         {[]api.HolderCount{{Name: "w10", Keys: 1}, {Name: "w11", Keys: 1}}, 0},
		"search=w0":        {[]api.HolderCount{{Name: "w0", Keys: 3}, {Name: "w0", User: "other", Keys: 1}}, 0},
		"prefix=x/":        {[]api.HolderCount{{Name: "w0", Keys: 2}, {Name: "reports at 10.0.0.7:1", Keys: 1}, {Name: "w0", User: "other", Keys: 1}}, 0},
		"prefix=x/nothing": {[]api.HolderCount{}, 0},
	} {
		got := readKeys(t, s, "/keys?"+query)
		if got.Holders == nil || !slices.Equal(got.Holders, c.want) {
			t.Errorf("%s: the holders are %#v, want %#v", query, got.Holders, c.want)
		}
		if got.MoreHolders != c.more {
			t.Errorf("%s: %d holders are left out, want %d", query, got.MoreHolders, c.more)
		}
	}
}

// closedConnections is a source whose clients have all disconnected.
type closedConnections struct{ *fakeSource }

func (c closedConnections) Connection(number uint32) (loop.Connection, bool) {
	one, known := c.fakeSource.Connection(number)
	one.Ended = time.Now()
	return one, known
}

func TestSearchFindsAHolderAsItIsPrinted(t *testing.T) {
	s, source := newServerWithWorkers(t)
	s.source = closedConnections{source}
	for search, want := range map[string]int{
		"W2 as reports, last at 10.0.0.7:5": 3,
		"w2 as reports at 10.0.0.7:5":       3,
		"w2 as reports at 10.0.0.7:7":       0,
		"10.0.0.7:5":                        3,
		"last":                              0,
	} {
		if got := readKeys(t, s, "/keys?search="+url.QueryEscape(search)).Matching; got != want {
			t.Errorf("%q matches %d keys, want %d", search, got, want)
		}
	}
}

// newServerWithDeadWorkers has the silent worker w2, and has seen w3 lose its keys.
func newServerWithDeadWorkers(t *testing.T) *Server {
	s, source := newServerWithWorkers(t)
	for i := range source.locks {
		source.locks[i].Silent = source.locks[i].Name == "w2"
	}
	source.locks[0].Silent, source.locks[0].Connection = true, 0 // not known to be a library
	s.history = history.New(history.Config{Loops: 1, Groups: s.groups}, time.Now().Add(-time.Hour))
	for _, loss := range [][2]string{{"b", "w3"}, {"a", "w4"}, {"a", "w3"}, {"c", "w3"}, {"d", "w3"}, {"d", "w5"}} {
		s.history.Observe(0, time.Now(), shard.Note{Keys: []byte(loss[0]), Name: loss[1], Ending: shard.ByExpiry})
	}
	return s
}

func TestEachDeadWorkerIsOneProblem(t *testing.T) {
	want := []string{"silent () shard/2-2: 3, w2", "locks_lost () a: 4, w3", "locks_lost () d: 2, w5"}
	if got := listProblems(t, newServerWithDeadWorkers(t)); !slices.Equal(got, want) {
		t.Errorf("the problems are %q, want %q", got, want)
	}
}

// clientsByID gives connections 1 and 3 one client, and makes 5 that of the HTTP API.
type clientsByID struct{ *fakeSource }

func (c clientsByID) Connection(number uint32) (loop.Connection, bool) {
	one, known := c.fakeSource.Connection(number)
	one.Client = replica.NewClient([16]byte{1}, "")
	if number == 5 {
		one.Addr = netip.AddrPortFrom(one.Addr.Addr(), 0)
	}
	return one, known
}

func TestASilentHolderIsAProcessOfALibrary(t *testing.T) {
	s, source := newServerWithWorkers(t)
	s.source = clientsByID{source}
	for i := range source.locks {
		source.locks[i].Silent = source.locks[i].Connection <= 5
	}
	if got, want := listProblems(t, s), []string{"silent () shard/1-1: 3, w1"}; !slices.Equal(got, want) {
		t.Errorf("the problems are %q, want %q", got, want)
	}
}

func TestDeadWorkersInABrowser(t *testing.T) {
	wantReading(t, newServerWithDeadWorkers(t), "", `
	  await shown("#problems tr");
	  for (const row of byId("problems").rows) note(...[...row.cells].map((cell) => cell.textContent));
	  note(seen("by-holder"));
	  type(byId("problems").rows[0].lastChild.textContent);
	  await until(() => seen("keys-about").includes(" of "));
	  note(seen("keys-about"), seen("by-holder"));
	  (await shown("#by-holder button")).click();
	  note(byId("search").value);`,
		`holder silent \| shard/2-2 \| w2 has not renewed 3 leases; the last expires in .* \| w2 as reports at 10.0.0.7:5`,
		`locks lost \| a \| 4 leases expired, on this key and 2 others \| last lost by w3`,
		`locks lost \| d \| 2 leases expired \| last lost by w5`,
		`Keys by holder: w11: 12 · w10: 11 · .* · w2: 3 · and 2 more holders`,
		`3 of 78 \| Keys by holder: w2: 3`,
		`w2`)
}

func TestAgeOfAnInheritedHoldInABrowser(t *testing.T) {
	source := soundSource("old", "new")
	source.locks[0].Inherited = true
	wantReading(t, newServer(t, source), "#old", `
	  await shown("#keys tr");
	  note(...[...document.querySelectorAll("#keys [data-label=held]")].map((cell) => cell.textContent));
	  await loaded("one-holder");
	  note(seen("one-holder"));`,
		`at least \d.* \| \d.*`, `Held by .* for at least \d.*`)
}
