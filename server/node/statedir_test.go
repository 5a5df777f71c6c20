package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func (s *server) client() *client.Client {
	s.t.Helper()
	c, err := client.New(client.Config{Addrs: []string{s.Client}})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	return c
}

// keep locks a key for an hour, and returns its token.
func keep(ctx context.Context, c *client.Client, key string) (uint64, error) {
	ticket, err := c.Acquire(ctx, key, 0, client.Lease(100*time.Second))
	if err != nil {
		return 0, err
	}
	return ticket.Token(), ticket.Keep(ctx, time.Hour)
}

func mustKeep(t *testing.T, c *client.Client, key string) uint64 {
	t.Helper()
	token, err := keep(t.Context(), c, key)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// wantLocks releases keys, which tells whether their tokens held them.
func (s *server) wantLocks(held, free map[string]uint64) {
	s.t.Helper()
	c := s.client()
	for want, tokens := range map[error]map[string]uint64{nil: held, client.ErrNotHeld: free} {
		for key, token := range tokens {
			if err := c.Release(s.t.Context(), key, token); !errors.Is(err, want) {
				s.t.Errorf("release of %s: %v, want %v", key, err, want)
			}
		}
	}
}

// On a full disk an operator removes the database. Releases, a crash and a planned restart lose nothing.
func TestFullStateDir(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	root := servertest.StateDir(t)
	if err := unix.Mount("tmpfs", root, "tmpfs", 0, "size=1M"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Unmount(root, unix.MNT_DETACH) })
	fill := func() {
		if err := os.WriteFile(filepath.Join(root, "filler"), make([]byte, 1<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
			t.Fatalf("filling the disk: %v, want ENOSPC", err)
		}
	}
	dir := filepath.Join(root, "state")
	s := start(t, servertest.Command(servertest.Program(t), "STATE_DIR="+dir, "MAX_HOLD=24h"))
	c, held := s.client(), map[string]uint64{}
	for _, key := range []string{"a", "b", "c"} {
		held[key] = mustKeep(t, c, key)
	}
	s.AwaitMetric("ticketing_state_disk_full", 0)
	fill()
	if err := os.Remove(filepath.Join(dir, "leases")); err != nil {
		t.Fatal(err)
	}
	free := map[string]uint64{"a": held["a"]}
	delete(held, "a")
	s.wantLocks(free, nil)
	s.AwaitMetric("ticketing_state_disk_full", 1)
	s.awaitStatus("the disk of STATE_DIR is full", true)
	s.AwaitMetric("ticketing_state_failing", 0)

	fill()
	ctx, giveUp := context.WithCancel(t.Context())
	var keeping sync.WaitGroup
	keeping.Go(func() { // until the room of the database is used up
		for i := 0; ; i++ {
			key := fmt.Sprintf("%0128d", i)
			token, err := keep(ctx, c, key)
			if err != nil {
				return
			}
			held[key] = token
		}
	})
	s.AwaitMetric("ticketing_state_failing", 1)
	giveUp()
	keeping.Wait()
	for _, end := range []struct {
		signal syscall.Signal
		code   int
	}{{syscall.SIGKILL, -1}, {syscall.SIGTERM, 0}} {
		s.Signal(end.signal)
		s.Exits(end.code)
		s.CrashHost() // so that only the disk has the locks
		fill()
		servertest.Run(t, 0, "serve", "--check", "--state-dir="+dir)
		s.Server = s.Restart()
	}
	s.wantLocks(held, free)
}

// FUSE with direct_io has no shared memory maps.
func TestStateDirWithoutMemoryMaps(t *testing.T) {
	t.Parallel()
	need.Tool(t, "strace")
	dir := servertest.StateDir(t)
	held := map[string]uint64{}
	for life, mapped := range []bool{false, true, false, false} {
		cmd := servertest.Command(servertest.Program(t), "STATE_DIR="+dir, "MAX_HOLD=24h")
		if !mapped {
			traced := exec.Command("strace", "-D", "-f", "-o", os.DevNull, "-P", filepath.Join(dir, "leases"), "-e", "trace=mmap", "-e", "inject=mmap:error=ENODEV")
			cmd.Path, cmd.Args = traced.Path, append(traced.Args, cmd.Args...)
		}
		s := start(t, cmd)
		if !mapped {
			s.Logs(0, "STATE_DIR cannot use its database")
		}
		if life == 3 {
			s.wantLocks(held, nil)
			break
		}
		if life > 0 {
			servertest.Run(t, 0, "resume", "--admin-addr="+s.Admin)
		}
		key := fmt.Sprint("key-", life)
		held[key] = mustKeep(t, s.client(), key)
		s.CrashHost()
	}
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
		"/dev/zero": "use a directory",
	} {
		if stderr := failsToStart(t, command(t, nil, "--state-dir="+path), 1); !strings.Contains(stderr, want) {
			t.Errorf("with --state-dir=%s, stderr is %q, want it to contain %q", path, stderr, want)
		}
	}
	start(t, command(t, []string{"STATE_DIR="})) // empty: none
}
