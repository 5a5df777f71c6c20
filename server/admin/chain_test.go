package admin

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
	"ticketing.example/loop"
)

// Connections of chainSource with a special meaning. Each other number is a process of its own.
const (
	unknownConnection = 0
	httpConnection    = 100
	secondConnection  = 101 // belongs to the process of connection 1, and has just been opened
	withoutHello      = 200 // and all above
)

// chainSource has holds and waits of processes that all have the same name.
type chainSource struct {
	*fakeSource
	waits []chainWait
}

type chainWait struct {
	connection uint32
	key        string
	waited     time.Duration
}

func (c chainSource) Waiters(_ context.Context, f func(string, *loop.Waiting)) error {
	for _, w := range c.waits {
		f(w.key, &loop.Waiting{Connection: w.connection, Name: "worker", Since: time.Now().Add(-w.waited)})
	}
	return nil
}

func (chainSource) Connection(number uint32) (loop.Connection, bool) {
	c := loop.Connection{Number: number, Addr: netip.MustParseAddrPort("10.0.0.7:1")}
	if number == httpConnection {
		c.Addr = netip.MustParseAddrPort("127.0.0.1:0")
	}
	if number == secondConnection {
		c.Started = time.Now()
	}
	if number < withoutHello {
		c.Client = replica.NewClient([16]byte{byte(number % 100)}, "worker")
	}
	return c, number != unknownConnection
}

// newServerWithWaits has a key a, which is held as first says. The keys 2 to 10 are held by the connections of those
// numbers. All holds are an hour old.
func newServerWithWaits(t *testing.T, first loop.Lock, waits ...chainWait) *Server {
	first.Key = []byte("a")
	s, source := newServerWithGroups(t, first, loop.Lock{Key: []byte("partition-1")})
	for number := uint32(2); number <= 10; number++ {
		source.locks = append(source.locks, loop.Lock{Key: fmt.Append(nil, number), Connection: number})
	}
	for i := range source.locks {
		source.locks[i].Name, source.locks[i].Granted = "worker", time.Now().Add(-time.Hour)
	}
	source.locks = append(source.locks, loop.Lock{Key: []byte("paused")}) // its holder is only assumed
	s.source = chainSource{source, waits}
	return s
}

func TestChainIsFollowedOnlyWhereItIsClear(t *testing.T) {
	const long = time.Minute
	var line []chainWait // each connection waits for the next one's key
	for number := range uint32(maxChainLength + 1) {
		line = append(line, chainWait{number + 1, fmt.Sprint(number + 2), long})
	}
	plain := loop.Lock{Connection: 1}
	reserved := loop.Lock{Connection: 1, Set: []string{"2", "a"}, Reserved: true}
	for name, c := range map[string]struct {
		first loop.Lock
		waits []chainWait
		want  string
	}{
		"the longest chain":        {plain, line[:maxChainLength], "2 3 4 5 6 7 8 9"},
		"a longer one":             {plain, line, "2 3 4 5 6 7 8 9 truncated"},
		"a cycle":                  {plain, []chainWait{line[0], {2, "a", long}}, "2 a cycle"},
		"a cycle further on":       {plain, []chainWait{line[0], line[1], {3, "2", long}}, "2 3 2 cycle"},
		"a second connection":      {plain, []chainWait{{secondConnection, "2", long}}, "2"},
		"only the name is shared":  {plain, line[1:], ""},
		"two awaited keys":         {plain, []chainWait{line[0], {1, "3", long}}, ""},
		"two waits for one key":    {plain, []chainWait{line[0], line[0]}, "2"},
		"a standby beside it":      {plain, []chainWait{line[0], {1, "partition-1", long}}, "2"},
		"a wait for its own key":   {plain, []chainWait{{1, "a", long}}, ""},
		"a wait before the grant":  {plain, []chainWait{{1, "2", 2 * time.Hour}}, ""},
		"a wait before and after":  {plain, []chainWait{{1, "3", 2 * time.Hour}, line[0]}, "2"},
		"a grant before a restart": {plain, []chainWait{{secondConnection, "2", 2 * time.Hour}}, "2"},
		"a grant dated late":       {plain, []chainWait{{1, "2", time.Hour + time.Second}}, "2"},
		"a passing wait":           {plain, []chainWait{{1, "2", minChainWait / 2}}, ""},
		"a kept key":               {loop.Lock{Connection: 1, Kept: true}, line, ""},
		"several holders":          {loop.Lock{Connection: 1, Holders: 2}, line, ""},
		"a held set":               {loop.Lock{Connection: 1, Set: []string{"2", "a"}}, line, ""},
		"a waiting set":            {reserved, line[:1], "2"},
		"a set after a failover":   {reserved, []chainWait{{1, "2", 2 * time.Hour}}, "2"},
		"a wait beside a set":      {reserved, []chainWait{line[0], {1, "3", long}}, "2"},
		"the pause after a crash":  {plain, []chainWait{{1, "paused", long}}, ""},
		"HTTP callers":             {loop.Lock{Connection: httpConnection}, []chainWait{{httpConnection, "2", long}}, ""},
		"unknown connections":      {loop.Lock{}, []chainWait{{unknownConnection, "2", long}}, ""},
		"no hello":                 {loop.Lock{Connection: withoutHello}, []chainWait{{withoutHello, "2", long}, {withoutHello + 1, "3", long}}, "2"},
	} {
		var got []string
		if chain := readKeys(t, newServerWithWaits(t, c.first, c.waits...), "/keys?key=a").Chain; chain != nil {
			for _, k := range chain.Keys {
				got = append(got, k.Key)
			}
			if chain.Cycle {
				got = append(got, "cycle")
			}
			if chain.Truncated {
				got = append(got, "truncated")
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		problems := readKeys(t, newServerWithWaits(t, c.first, c.waits...), "/keys?overview=true").Overview.Problems
		listed := slices.ContainsFunc(problems, func(p api.Problem) bool { return p.Kind == api.ProblemDeadlock })
		if want := strings.HasSuffix(c.want, "cycle"); listed != want {
			t.Errorf("%s: the overview lists a deadlock: %t, want %t", name, listed, want)
		}
	}
}

// The key a waits for the first cycle, and is not a part of it.
func TestOverviewListsEachDeadlockOnce(t *testing.T) {
	const long = time.Minute
	s := newServerWithWaits(t, loop.Lock{Connection: 1}, chainWait{10, "a", long}, chainWait{1, "3", long},
		chainWait{2, "3", long}, chainWait{3, "2", long}, chainWait{4, "6", long}, chainWait{6, "5", long}, chainWait{5, "4", long})
	var got []string
	for _, p := range readKeys(t, s, "/keys?overview=true").Overview.Problems {
		got = append(got, fmt.Sprint(p.Kind, " of ", p.Count, ": ", p.Key, " ", p.Cycle))
	}
	if want := []string{"deadlock of 2: 2 [3]", "deadlock of 3: 4 [6 5]"}; !slices.Equal(got, want) {
		t.Errorf("the problems are %q, want %q", got, want)
	}
}

func TestCycleInABrowser(t *testing.T) {
	url, _ := listen(t, newServerWithWaits(t, loop.Lock{Connection: 1}, chainWait{1, "2", time.Minute}, chainWait{2, "a", time.Minute}))
	pageShows(t, url+"/#a", `id="chain" class="notice"><li[^>]*>That process also waits for <button[^>]*>2</button>, held for 1 h.* by worker.*>a<.*a possible deadlock`)
}

// The time per hold must not grow with the size. Each hold of the one process is awaited, and can be delayed by no wait,
// or by the waits for only one key.
func BenchmarkDeadlockSearch(b *testing.B) {
	for _, size := range []int{700, 7000} {
		for _, shape := range []string{"earlier waits", "one key"} {
			b.Run(fmt.Sprint(shape, "/", size), func(b *testing.B) {
				source := chainSource{fakeSource: newFake()}
				for i := range size {
					key := fmt.Sprint(i)
					source.locks = append(source.locks, loop.Lock{Key: []byte(key), Connection: 1, Granted: time.Now().Add(-time.Minute)})
					if shape == "one key" {
						source.waits = append(source.waits, chainWait{1, "other", time.Second}, chainWait{2, key, time.Second})
					} else {
						source.waits = append(source.waits, chainWait{1, key, time.Hour})
					}
				}
				s := newServer(b, source)
				for b.Loop() {
					graph, err := s.newWaitGraph(b.Context(), time.Now())
					if err != nil {
						b.Fatal(err)
					}
					for i := range source.locks {
						graph.addHold(&source.locks[i])
					}
					graph.cycles()
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*size), "ns/hold")
			})
		}
	}
}
