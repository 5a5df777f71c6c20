package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/internal/config/access"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/servertest"
	"ticketing.example/loop"
	"ticketing.example/shard"
)

// isolationCases have user a saturate a resource. User b must not notice.
var isolationCases = map[string]func(*teams){
	"HTTP waits":                              (*teams).fillWaits,
	"HTTP connections":                        (*teams).fillConnections,
	"HTTP bodies above 4 KiB":                 (*teams).fillLargeBodies,
	"the HTTP API's connection to the leader": func(w *teams) { conclusive(w.T, (*teams).fillLeaderConnection) },
	"HTTP extensions of one token":            func(w *teams) { conclusive(w.T, (*teams).stateAnothersToken) },
}

func TestIsolation(t *testing.T) {
	for _, r := range access.Resources {
		if r.Part == access.Gateway && !r.Shared {
			if isolationCases[r.Name] == nil {
				t.Fatalf("no case for %q", r.Name)
			}
			t.Run(r.Name, func(t *testing.T) { isolationCases[r.Name](startTeams(t, MinConnections*4)) })
		}
	}
}

// teams is a gateway and a leader in this process. It is also the leader's log, which the test can hold up.
type teams struct {
	*testing.T
	*Gateway
	srv      *loop.Server
	addr     string
	a, b     *caller
	requests sync.WaitGroup
	flooded  int          // requests that flood has sent
	answered atomic.Int64 // flood's requests that were answered

	mu      sync.Mutex
	held    bool
	heldAt  time.Time
	seq     uint64
	records string
	notes   []shard.Note
}

func startTeams(t *testing.T, connections int) *teams {
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	for name, text := range map[string]string{"a": "a", "b": "b", "access.toml": "[users.a]\nsecret_file='a'\nprefixes=['a/', 'open/']\n" +
		"[users.b]\nsecret_file='b'\nprefixes=['b/', 'open/']\n[quotas.'a/']\nwaiters=50\n[quotas.'b/']\nwaiters=10"} {
		must(os.WriteFile(dir+"/"+name, []byte(text), 0o600))
	}
	policy, err := (&access.File{Path: dir + "/access.toml"}).Load(nil)
	must(err)
	w := &teams{T: t}
	cfg := loop.Defaults()
	cfg.Access, cfg.Replica, cfg.Observer, cfg.MaxKeys, cfg.MaxHold = policy, w, w, loop.ClusterMaxKeys, time.Hour
	w.srv, err = loop.New(cfg)
	must(err)
	must(w.srv.Lead(1, replica.State{Keys: slices.Values([]replica.Held{})}))
	ln, err := Listen("127.0.0.1:0")
	must(err)
	w.Gateway = New(Config{
		Dial: func(context.Context) (net.Conn, error) { return w.srv.Dial() }, Name: "all callers", Access: policy,
		Connections: connections, Waiters: 50, Logger: slog.New(slog.DiscardHandler),
	})
	w.requests.Go(func() { w.srv.Serve(t.Context()) })
	w.requests.Go(func() { w.Serve(t.Context(), ln) })
	t.Cleanup(func() { w.hold(false); w.requests.Wait() })
	w.addr = ln.Addr().String()
	w.a, w.b = newCaller(t, w.addr), newCaller(t, w.addr)
	w.a.header.Set("Authorization", "Bearer a")
	w.b.header.Set("Authorization", "Bearer b")
	return w
}

func (w *teams) Submit(turn replica.Turn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.seq, w.records = turn.Seq, w.records+string(turn.Records); !w.held {
		go w.srv.Confirm(0, turn.Seq)
	}
}

func (w *teams) Observe(_ int, _ time.Time, n shard.Note) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notes = append(w.notes, n)
}

// hold commits what has been submitted, and says whether what follows has to wait.
func (w *teams) hold(held bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.held, w.heldAt = held, time.Now()
	w.srv.Confirm(0, w.seq)
}

func (w *teams) until(what string, mu *sync.Mutex, ok func() bool) {
	w.Helper()
	if !servertest.Until(func() bool { mu.Lock(); defer mu.Unlock(); return ok() }) {
		w.Fatalf("did not come about: %s", what)
	}
}

// decides reports whether a key reaches the log before requests time out, which lets more of a's in.
func (w *teams) decides(key string) (decided bool) {
	w.until("", &w.mu, func() bool {
		decided = strings.Contains(w.records, key)
		return decided || time.Since(w.heldAt) > queueTimeout
	})
	return decided
}

func conclusive(t *testing.T, scenario func(*teams) bool) {
	servertest.Conclusive(t, func() bool { return scenario(startTeams(t, MinConnections*4)) })
}

// flood returns when each of n requests of a is in progress or answered.
func (w *teams) flood(n int, op, body string) {
	w.Helper()
	count := func() int { return w.pools.waits.byUser["a"] + w.pools.others.byUser["a"] + int(w.answered.Load()) }
	w.flooded += n
	for range n {
		w.requests.Go(func() { postAs(w.Context(), "a", w.a.url+"/v1/"+op, body); w.answered.Add(1) })
	}
	w.until("the requests have arrived", &w.pools.mu, func() bool { return count() >= w.flooded })
}

func (w *teams) fillWaits() {
	for _, key := range []string{"a/k", "open/k"} {
		w.a.want("ok", "acquire", `{"key": %q, "lease_seconds": 250}`, key)
		w.flood(50, "acquire", fmt.Sprintf(`{"key": %q, "wait_seconds": 600}`, key))
		if key == "a/k" && w.answered.Load() != 0 {
			w.Error("a is refused within its quota")
		}
	}
	if w.answered.Load() == 0 {
		w.Error("waits without a quota are not bounded")
	}
	w.b.want("ok", "acquire", `{"key": "b/k", "wait_seconds": 600}`)
	w.b.want("ok", "acquire", `{"key": "open/free", "wait_seconds": 600}`)
}

func (w *teams) fillConnections() {
	w.hold(true)
	for range 11 { // batches are needed, because connections that have sent nothing yet make room for others
		w.flood(100, "acquire", `{"key": "a/k", "wait_seconds": 600}`)
	}
	w.flood(100, "release", `{"key": "a/k", "token": "99"}`)
	granted, _ := w.b.queue(`{"key": "b/k", "wait_seconds": 600}`)
	w.until("b is admitted", &w.pools.mu, func() bool { return w.pools.waits.byUser["b"] == 1 })
	if w.hold(false); (<-granted).Code != "ok" {
		w.Error("b is refused")
	}
}

func (w *teams) fillLargeBodies() {
	padding := strings.Repeat(" ", 2*smallBodyBytes)
	for range 2 * maxLargeBodies {
		conn, err := net.Dial("tcp", w.addr)
		if err != nil {
			w.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprintf(conn, "POST /v1/acquire HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer a\r\nContent-Length: 60000\r\n\r\n%s", padding)
	}
	w.until("a has its part", &w.pools.mu, func() bool { return !w.pools.largeBodies.hasRoom("a") })
	w.b.want("ok", "acquire", `{"key": "b/k"}%s`, padding)
}

// fillLeaderConnection wants the requests of b in the log while none of a is committed.
func (w *teams) fillLeaderConnection() bool {
	token := w.b.want("ok", "acquire", `{"key": "open/held", "lease_seconds": 250}`).Token
	w.flood(1, "acquire", `{"key": "open/held", "wait_seconds": 600}`) // this acquire's probes queue behind a's requests, but b's release must not
	w.until("a waits", new(sync.Mutex), func() bool { lock, _, _, _ := w.srv.Lock(w.Context(), "open/held", 0); return lock.Waiters == 1 })
	w.hold(true)
	w.until("", &w.mu, func() bool { w.records = ""; return true })
	w.flood(300, "acquire", `{"key": "a/k", "wait_seconds": 600}`)
	w.flood(300, "release", `{"key": "a/k", "token": "99"}`)
	granted, _ := w.b.queue(`{"key": "b/new", "wait_seconds": 600}`)
	w.requests.Go(func() { w.b.post(w.Context(), "release", fmt.Sprintf(`{"key": "open/held", "token": "%d"}`, token)) })
	if !w.decides("b/new") || !w.decides("open/held") {
		return false
	}
	if w.hold(false); (<-granted).Code != "ok" {
		w.Error("b is refused")
	}
	for _, q := range []*queue{&w.acquires, &w.others} {
		w.until("waiters do not keep their places", &q.mu, func() bool { return q.used+q.byUser["a"].waiting.Len() == 0 })
	}
	return true
}

// stateAnothersToken wants the extension of b in the log while those of a with its token are unanswered.
func (w *teams) stateAnothersToken() bool {
	token := w.b.want("ok", "acquire", `{"key": "b/k", "lease_seconds": 250}`).Token
	const extend = `{"key": %q, "token": "%d", "lease_seconds": 250}`
	w.b.want("ok", "extend", extend, "b/k", token)
	w.hold(true)
	var before uint64
	w.until("", &w.mu, func() bool { w.records, before = "", w.seq; return true })
	w.flood(100, "extend", fmt.Sprintf(extend, "a/k", token))
	w.until("one has reached the leader", &w.mu, func() bool { return w.seq > before })
	w.requests.Go(func() { w.b.post(w.Context(), "extend", fmt.Sprintf(extend, "b/k", token)) })
	decided := w.decides("b/k")
	w.until("", &w.others.mu, func() bool {
		if line := w.others.byUser["a"]; line.newer.permits+line.older.permits > 1 {
			w.Error("extensions that wait for one of the same hold have places, which they will lose before they are sent")
		}
		return true
	})
	return decided
}

func TestCancelsOfGoneCallersQueueToo(t *testing.T) { conclusive(t, (*teams).hangUp) }

func (w *teams) hangUp() bool {
	t := w.T
	token := w.b.want("ok", "acquire", `{"key": "b/held", "lease_seconds": 250}`).Token
	w.a.want("ok", "acquire", `{"key": "open/k", "lease_seconds": 250}`)
	w.until("", &w.pools.mu, func() bool { w.pools.unbounded.capacity = 1000; return true })
	const callers = 400
	var hangUps []func()
	for range callers {
		_, hangUp := w.a.queue(`{"key": "open/k", "wait_seconds": 600}`)
		hangUps = append(hangUps, hangUp)
	}
	waiters := func() int { lock, _, _, _ := w.srv.Lock(t.Context(), "open/k", 0); return lock.Waiters }
	w.until("all wait", new(sync.Mutex), func() bool { return waiters() == callers })
	w.hold(true)
	for _, hangUp := range hangUps {
		hangUp()
	}
	w.until("cancels have arrived", new(sync.Mutex), func() bool { return waiters() <= callers-queueCapacity/2 })
	w.until("", &w.mu, func() bool { w.records = ""; return true })
	w.until("the others are known", &w.others.mu, func() bool {
		return w.waiters.Load() == 0 || w.others.byUser["a"] != nil && w.others.byUser["a"].waiting.Len() >= int(w.waiters.Load())
	})
	w.requests.Go(func() { w.b.post(t.Context(), "release", fmt.Sprintf(`{"key": "b/held", "token": "%d"}`, token)) })
	if !w.decides("b/held") {
		return false
	}
	w.hold(false)
	w.until("all have left", new(sync.Mutex), func() bool { return waiters() == 0 })
	return true
}

func TestHoldsAndNotesHaveTheCallersUser(t *testing.T) {
	w := startTeams(t, MinConnections)
	name := strings.Repeat("n", 96)
	var all sync.WaitGroup
	for i := range 40 {
		c, user := w.a, "a"
		if i%2 == 0 {
			c, user = w.b, "b"
		}
		all.Go(func() {
			if a := c.post(t.Context(), "acquire", fmt.Sprintf(`{"key": "open/%s%d", "name": %q, "lease_seconds": 250}`, user, i, name)); a.Code != "ok" {
				t.Errorf(`acquire %d by user %s: code is %q (%s), want "ok"`, i, user, a.Code, a.Detail)
			}
		})
	}
	all.Wait()
	listed := 0
	err := w.srv.Locks(t.Context(), func(l *loop.Lock) {
		if listed++; l.User != string(l.Key[5:6]) || l.Name != name {
			t.Errorf("%s has the user %q and the name %q", l.Key, l.User, l.Name)
		}
	})
	if err != nil || listed != 40 {
		t.Fatal(listed, err)
	}

	lock, _, _, _ := w.srv.Lock(t.Context(), "open/b0", 0)
	if _, err := w.srv.Free(t.Context(), "open/b0", lock.Token); err != nil {
		t.Fatal(err)
	}
	if status, _ := postAs(t.Context(), "a", w.a.url+"/v1/acquire", `{"key": "open/b2", "wait_seconds": 1}`); status != http.StatusConflict {
		t.Fatal(status)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	users := map[shard.Ending]string{}
	for _, n := range w.notes {
		c, _ := w.srv.Connection(n.Connection)
		users[n.Ending] = c.User
	}
	if users[shard.ByOperator] != "b" || users[shard.ByTimeout] != "a" {
		t.Errorf("the notes have the users %v", users)
	}
}

func TestGrantThatOvertakesTheCancelOfARevokedUserIsReleased(t *testing.T) {
	w := startTeams(t, MinConnections*4)
	w.hold(true)
	answer, _ := w.a.queue(`{"key": "open/k", "wait_seconds": 600, "lease_seconds": 250}`)
	w.until("it is granted", &w.mu, func() bool { return strings.Contains(w.records, "open/k") })
	w.flood(300, "release", `{"key": "a/k", "token": "99"}`)
	w.SetAccess(nil, &access.Policy{})
	w.hold(false)
	if a := <-answer; a.Code == "ok" {
		t.Errorf("the revoked user's acquire was granted with token %d, want it refused", a.Token)
	}
	w.until("the key is free", new(sync.Mutex), func() bool {
		_, _, held, _ := w.srv.Lock(t.Context(), "open/k", 0)
		return !held
	})
}

// postAs sends a request with a user's secret. Without a response, the status is 0.
func postAs(ctx context.Context, user, url, body string) (status int, a answer) {
	req, _ := http.NewRequestWithContext(ctx, "POST", url, strings.NewReader(body))
	req.Header.Set("Authorization", "Bearer "+user)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, answer{problem: problem{Detail: err.Error()}}
	}
	defer resp.Body.Close()
	_ = json.NewDecoder(resp.Body).Decode(&a)
	return resp.StatusCode, a
}
