package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// belief is until when a client believes to hold a key, and with which token.
type belief struct {
	mu    sync.Mutex
	until time.Time
	token uint64
}

// begin notes a new holder. It reports what is wrong, if the last one still believes to
// hold the key, or had a greater token.
func (b *belief) begin(ticket *client.Ticket) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	switch {
	case !now.Before(ticket.Deadline()): // the holder knows that its lease is over
		return nil
	case now.Before(b.until):
		return fmt.Errorf("two clients believe to hold %s: one for %v more, by token %d, and one by token %d",
			ticket.Key(), b.until.Sub(now), b.token, ticket.Token())
	case ticket.Token() <= b.token:
		return fmt.Errorf("token %d of %s comes after %d", ticket.Token(), ticket.Key(), b.token)
	}
	b.until, b.token = ticket.Deadline(), ticket.Token()
	return nil
}

// end notes that the holder is about to release the key.
func (b *belief) end(ticket *client.Ticket) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.token == ticket.Token() {
		b.until = time.Time{}
	}
}

// workers acquire and release keys until ctx ends. Each reports when two of them
// believe in one lock, when tokens do not rise, and when an error says that a lock was
// lost.
type workers struct {
	t       *testing.T
	client  *client.Client
	keys    [6]belief
	leases  []time.Duration
	crashes bool // a release may come after a crash, and find nothing
	grants  atomic.Int64
	working sync.WaitGroup
}

func (w *workers) start(ctx context.Context, n int) {
	for i := range n {
		random := rand.New(rand.NewPCG(1, uint64(i)))
		w.working.Go(func() {
			for ctx.Err() == nil {
				w.work(ctx, random)
			}
		})
	}
}

func (w *workers) work(ctx context.Context, random *rand.Rand) {
	n := random.IntN(len(w.keys))
	key, lease := &w.keys[n], w.leases[random.IntN(len(w.leases))]
	ticket, err := w.client.Acquire(ctx, fmt.Sprint("key-", n), 0, client.Wait(200*time.Second), client.Lease(lease))
	switch {
	case ctx.Err() != nil:
		return
	case w.crashes && errors.Is(err, client.ErrIndeterminate):
		return
	case errors.Is(err, client.ErrBusy): // a busy disk did not take a longer lease within a second
		time.Sleep(10 * time.Millisecond)
		return
	case err != nil:
		w.t.Errorf("acquire: %v", err)
		return
	}
	if err := key.begin(ticket); err != nil {
		w.t.Error(err)
	}
	w.grants.Add(1)
	time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond)
	if w.crashes && random.IntN(10) == 0 {
		return // it is never released
	}
	key.end(ticket)
	err = ticket.Release(context.Background())
	for !w.crashes && errors.Is(err, client.ErrIndeterminate) { // the next server needed more than 5 s
		if err = w.client.Release(context.Background(), ticket.Key(), ticket.Token()); errors.Is(err, client.ErrNotHeld) {
			return
		}
	}
	if err != nil && !w.crashes {
		w.t.Errorf("release: %v", err)
	}
}

// startWithState runs a server that keeps its locks for the next one, s.Again().
func startWithState(t *testing.T) *server {
	t.Helper()
	return start(t, servertest.Command(servertest.Program(t), "STATE_DIR="+servertest.StateDir(t)))
}

// restarts runs a server, ends it with a signal, which leads to an exit code, and starts
// the next one at the same address, again and again under load.
func restarts(t *testing.T, w *workers, end syscall.Signal, code, lives int, life time.Duration) {
	s := startWithState(t)
	var err error
	if w.client, err = client.New(client.Config{Addrs: []string{s.Client}}); err != nil {
		t.Fatal(err)
	}
	defer w.client.Close()
	ctx, stop := context.WithCancel(context.Background())
	defer w.working.Wait()
	defer stop()
	w.start(ctx, 24)
	crowded := 0
	for range lives {
		before := w.grants.Load()
		for begun := time.Now(); w.grants.Load() == before && time.Since(begun) < patience; {
			time.Sleep(time.Millisecond)
		}
		if w.grants.Load() == before {
			t.Fatal("no key was granted after a restart")
		}
		time.Sleep(life)
		if s.Metrics()["ticketing_connections_accepted_total"] > 2 { // one for each session
			crowded++
		}
		s.Signal(end)
		s.Exits(code)
		s.Server = s.Again()
	}
	if crowded > lives/2 { // a client leaves a connection, too, if the machine stands still for a second
		t.Errorf("the client made more than 2 connections to %d of %d servers", crowded, lives)
	}
	t.Logf("%d grants", w.grants.Load())
}

// A server that is killed under load, again and again, never leads to two holders, and
// its tokens always rise. SOAK takes leases of all lengths, and longer.
func TestKilledUnderLoad(t *testing.T) {
	t.Parallel()
	w := &workers{t: t, crashes: true, leases: []time.Duration{time.Second, 2 * time.Second, 3 * time.Second}}
	lives, life := 5, 500*time.Millisecond
	if os.Getenv("SOAK") != "" {
		w.leases = append(w.leases, 10*time.Second, 30*time.Second)
		lives, life = 15, 3*time.Second
	}
	restarts(t, w, syscall.SIGKILL, -1, lives, life)
}

// A planned restart under load loses nothing: every attempt is granted, and every
// release finds its lock. It costs each session one reconnect.
func TestPlannedRestartsUnderLoad(t *testing.T) {
	t.Parallel()
	w := &workers{t: t, leases: []time.Duration{30 * time.Second, 60 * time.Second}}
	restarts(t, w, syscall.SIGTERM, 0, 5, 500*time.Millisecond)
}

// Two servers cannot use one directory, and a bad one keeps a server from starting.
func TestStateDirErrors(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	start(t, command(t, nil, "--state-dir="+dir))
	damaged := t.TempDir()
	writeFile(t, damaged+"/state", "ticketing state 1\n")
	for path, want := range map[string]string{
		dir:         "STATE_DIR " + dir + ": another server uses it: stop that server, or use another directory",
		damaged:     `STATE_DIR ` + damaged + `: its file "state" is damaged or incomplete: `,
		"/proc/no":  "STATE_DIR /proc/no: ",
		"/dev/null": "use a directory",
	} {
		if stderr := failsToStart(t, command(t, nil, "--state-dir="+path), 1); !strings.Contains(stderr, want) {
			t.Errorf("%s: %s", path, stderr)
		}
	}
	start(t, command(t, []string{"STATE_DIR="})) // empty: none
}
