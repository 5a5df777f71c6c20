package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"ticketing.example/internal/test/chaos/history"
)

// statusInterval is how often each node's status is polled.
const statusInterval = 250 * time.Millisecond

// A watch polls the status of all nodes, to track the leader and collect state hashes.
// It connects from an address that no fault affects.
type watch struct {
	nodes []*node
	http  http.Client

	mu         sync.Mutex
	last       map[string]status // keyed by node name
	marks      map[history.Mark]bool
	leaderName string // the serving leader with the highest term so far
	term       uint64 // the term of leaderName
	changes    int    // number of leader changes
	ended      sync.WaitGroup
	cancel     context.CancelFunc
	onChange   func(leader string, term uint64)
}

// status is the part of a node's /cluster reply that a run needs.
type status struct {
	Leader  string `json:"leader"`
	Serving bool   `json:"serving"` // the node is the leader and executes requests
	Term    uint64 `json:"term"`
	Applied uint64 `json:"applied"`
	Members []struct {
		Name string `json:"name"`
	} `json:"members"`
	// Hashes are hashes of the node's state at some log indexes.
	Hashes []struct {
		Index uint64 `json:"index"`
		Hash  string `json:"hash"`
	} `json:"hashes"`
}

func newWatch(nodes []*node) *watch {
	return &watch{
		nodes: nodes, last: map[string]status{}, marks: map[history.Mark]bool{},
		http: http.Client{Timeout: time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 1}},
	}
}

func (w *watch) start() {
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel = cancel
	for _, n := range w.nodes {
		w.ended.Go(func() {
			tick := time.NewTicker(statusInterval)
			defer tick.Stop()
			for ctx.Err() == nil {
				w.poll(ctx, n)
				select {
				case <-tick.C:
				case <-ctx.Done():
				}
			}
		})
	}
}

func (w *watch) end() {
	w.cancel()
	w.ended.Wait()
	w.http.CloseIdleConnections()
}

// poll fetches and records a node's status. If the node does not answer, its last status is dropped.
func (w *watch) poll(ctx context.Context, n *node) (status, error) {
	s, err := w.get(ctx, n)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		delete(w.last, n.Name)
		return s, err
	}
	w.last[n.Name] = s
	for _, p := range s.Hashes {
		w.marks[history.Mark{Node: n.Name, Index: p.Index, Hash: p.Hash}] = true
	}
	if s.Serving && s.Term > w.term {
		w.leaderName, w.term = n.Name, s.Term
		w.changes++
		if w.onChange != nil {
			w.onChange(w.leaderName, w.term)
		}
	}
	return s, nil
}

func (w *watch) get(ctx context.Context, n *node) (s status, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.AdminAddr()+"/cluster", nil)
	if err != nil {
		return s, err
	}
	resp, err := w.http.Do(req)
	if err != nil {
		return s, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return s, fmt.Errorf("%s: %s", n.Name, resp.Status)
	}
	return s, json.NewDecoder(resp.Body).Decode(&s)
}

// leader returns the name of the last known leader.
func (w *watch) leader() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.leaderName
}

func (w *watch) summary() (marks []history.Mark, term uint64, changes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for m := range w.marks {
		marks = append(marks, m)
	}
	return marks, w.term, w.changes
}

// awaitSameIndex waits until all nodes have applied the same index, so that their states
// can be compared. It returns false when ctx is done or a node has exited.
func (w *watch) awaitSameIndex(ctx context.Context, nodes []*node) bool {
	for ctx.Err() == nil && !slices.ContainsFunc(nodes, func(n *node) bool { return !n.running() }) {
		indexes := map[uint64]bool{}
		answered := 0
		for _, n := range nodes {
			if s, err := w.poll(ctx, n); err == nil {
				indexes[s.Applied] = true
				answered++
			}
		}
		if answered == len(nodes) && len(indexes) == 1 {
			return true
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
		}
	}
	return false
}
