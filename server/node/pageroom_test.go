package node

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
	"ticketing.example/shard/holdlist"
)

// These tests are about the room that the page of holds takes, and about a server that lacks it.

const crashWouldPause = "a crash would pause all grants"

// acquireMany takes count holds, on the keys that keyOf returns for 0 and up.
func (r *crashRig) acquireMany(count int, keyOf func(int) string, options ...client.Option) []*client.Ticket {
	c, tickets := r.client(), make([]*client.Ticket, count)
	options = append(options, client.Lease(200*time.Second))
	var callers sync.WaitGroup
	for first := range 64 {
		callers.Go(func() {
			for i := first; i < count; i += 64 {
				var err error
				if tickets[i], err = c.Acquire(r.t.Context(), keyOf(i), 0, options...); err != nil {
					r.t.Error(err)
					return
				}
			}
		})
	}
	callers.Wait()
	return tickets
}

func longestKey(i int) string { return fmt.Sprintf("%0128d", i) }
func oneKey(int) string       { return "k" }

func (r *crashRig) pageSize() int64 {
	info, err := os.Stat(r.pages()[0])
	if err != nil {
		r.t.Fatal(err)
	}
	return info.Size()
}

// awaitWarning waits until status gives this reason why a crash would pause, or none if it is empty.
func (r *crashRig) awaitWarning(reason string) {
	r.t.Helper()
	var status string
	matches := func() bool {
		status = servertest.Run(r.t, 0, "status", "--admin-addr="+r.Admin)
		_, rest, warns := strings.Cut(status, crashWouldPause+": ")
		line, _, _ := strings.Cut(rest, "\n")
		return warns == (reason != "") && strings.Contains(line, reason)
	}
	if !servertest.Until(matches) {
		r.t.Fatalf("status prints\n%s\nwant the reason %q", status, reason)
	}
}

// wantWarning checks that the log and status say why a crash would pause, and that health finds no fault in that.
func (r *crashRig) wantWarning(reason string) {
	r.t.Helper()
	r.awaitWarning(reason)
	r.Logs(r.Logs(0, crashWouldPause), reason)
	if health, _ := servertest.Output(r.t, "health", "--admin-addr="+r.Admin); strings.Contains(health, "crash") {
		r.t.Errorf("health prints %q, want nothing about a crash", health)
	}
}

func usedBytes(t *testing.T, mountPoint string) int64 {
	var system unix.Statfs_t
	need.Require(t, unix.Statfs(mountPoint, &system))
	return int64(system.Blocks-system.Bfree) * int64(system.Bsize)
}

// fillUp takes all room of a tmpfs, until free is called.
func fillUp(t *testing.T, mountPoint string) (free func()) {
	filler := mountPoint + "/zeros" // it sorts behind the pages
	if err := os.WriteFile(filler, make([]byte, 2<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("filling %s: %v, want ENOSPC", mountPoint, err)
	}
	return func() { need.Require(t, os.Remove(filler)) }
}

// A test suite kills one server after another, each with a directory of its own.
func TestKilledServersLeaveLittle(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	const runs = 14
	shm := mount(t, "tmpfs", "size=64m")
	for range runs {
		r := &crashRig{server: &server{t: t}, dir: servertest.StateDir(t), runtimeDir: shm}
		r.start("LOOPS=32")
		r.acquireMany(5, longestKey)
		r.Kill()
	}
	most := int64(32<<10 + unix.Getpagesize())
	if each := usedBytes(t, shm) / runs; each == 0 || each > most {
		t.Errorf("each server has left %d bytes, want 1 to %d", each, most)
	}
}

func TestRoomForHolds(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for _, c := range []struct {
		loops   string
		holds   int
		keyOf   func(int) string
		options []client.Option
	}{
		{"LOOPS=1", holdlist.Holds, longestKey, nil},
		{"LOOPS=3", holdlist.Holds, longestKey, nil},
		{"LOOPS=256", holdlist.Holds, longestKey, nil},
		{"LOOPS=32", holdlist.Holds, oneKey, []client.Option{client.Shared()}},
		{"LOOPS=32", 1024, oneKey, []client.Option{client.Slots(1024)}},
	} {
		r := newCrashRig(t, c.loops)
		r.acquireMany(c.holds, c.keyOf, c.options...)
		r.awaitWarning("")
		r.crashAndWantPause(false, c.loops)
		r.Logs(0, fmt.Sprint("locks=", c.holds))
	}
}

func TestMoreHoldsThanRoom(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	const cells = 32768
	r := newCrashRig(t, "LOOPS=1")
	r.acquireMany(cells, longestKey)
	r.awaitWarning("")
	r.acquire("one-more")
	r.wantWarning("the page of holds is full")
	if got, want := r.pageSize(), int64(pageHeaderSize+holdlist.MinSize(1)+10<<20); got != want {
		t.Errorf("the full page has %d bytes, want %d", got, want)
	}
	r.crashAndWantPause(true)
	r.Logs(0, "they did not fit")

	r = newCrashRig(t)
	tickets := r.acquireMany(35_000, longestKey)
	for _, ticket := range tickets[:4000] { // these are listed, unlike the last
		r.release(ticket)
	}
	r.awaitWarning("")
	r.crashAndWantPause(false)
	r.Logs(0, "locks=31000")
}

func TestServerRunsWhileThePageCannotGrow(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	r := &crashRig{server: &server{t: t}, dir: servertest.StateDir(t), runtimeDir: mount(t, "tmpfs", "size=1m")}
	r.start()
	free := fillUp(t, r.runtimeDir)
	r.useAndRelease()
	r.crashAndWantPause(false) // no key is held

	r.acquireMany(500, longestKey)
	r.wantWarning("no space left on device")
	free()
	r.awaitWarning("")
	r.crashAndWantPause(false)
	r.Logs(0, "locks=500")

	fillUp(t, r.runtimeDir)
	r.acquireMany(100, oneKey, client.Shared())
	r.crashAndWantPause(true)
}

func TestThePageIsCreatedOnceThereIsRoom(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	r := &crashRig{server: &server{t: t}, dir: servertest.StateDir(t), runtimeDir: mount(t, "tmpfs", "size=1m")}
	free := fillUp(t, r.runtimeDir)
	r.start()
	r.acquire("k")
	r.wantWarning("no space left on device")
	free()
	r.awaitWarning("")
	r.awaitNewPage()
	r.crashAndWantPause(false)
	r.wantHeld("k", true)
}

// awaitNewPage waits until the log says that the warning is over, and the next start would trust the page.
func (r *crashRig) awaitNewPage() {
	r.t.Helper()
	r.Logs(r.Logs(0, crashWouldPause), "a crash would no longer pause")
	r.awaitComplete()
	hasTokens := func() bool { // a write of the state sets the header's second word
		page, _ := os.ReadFile(r.pages()[0])
		return binary.NativeEndian.Uint64(page[8:]) != 0
	}
	if !servertest.Until(hasTokens) {
		r.t.Fatal("the page has no tokens, want those of the state")
	}
}

// systemd's RemoveIPC deletes the page when the server's user logs out.
func TestADeletedPageIsReplaced(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	r := newCrashRig(t)
	released := r.acquire("released")
	r.acquireMany(100, longestKey)
	if err := os.Remove(r.pages()[0]); err != nil {
		t.Fatal(err)
	}
	r.Logs(r.Logs(0, crashWouldPause), "deleted")
	r.awaitNewPage()
	r.release(released)
	r.acquire("later")
	r.crashAndWantPause(false)
	r.Logs(0, "locks=101")
	r.wantHeld("released", false)
	r.wantHeld("later", true)
}

// A shard keeps its cells after a burst, so the other shards get none.
func TestAPageThatABurstHasUsedUpIsReplaced(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	r := newCrashRig(t)
	for _, ticket := range r.acquireMany(2*holdlist.Holds, oneKey, client.Shared()) {
		r.release(ticket)
	}
	r.acquireMany(holdlist.Holds, longestKey)
	r.awaitNewPage()
	if pages := r.pages(); len(pages) != 1 {
		t.Errorf("the pages are %q, want one", pages)
	}
	r.crashAndWantPause(false)
	r.Logs(0, fmt.Sprint("locks=", holdlist.Holds))
}

func TestServerRunsWithoutAPage(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	full := mount(t, "tmpfs", "size=4k")
	fillUp(t, full)
	for runtimeDir, reason := range map[string]string{full: "no space left on device", mount(t, "ramfs", ""): "is not on tmpfs"} {
		r := &crashRig{server: &server{t: t}, dir: servertest.StateDir(t), runtimeDir: runtimeDir}
		r.start()
		r.useAndRelease()
		r.wantWarning(reason)
		r.crashAndWantPause(true)
	}
}

// A limit on file sizes, like a quota, refuses a block with another error than a full tmpfs does.
func TestServerRunsUnderALimitOnFileSizes(t *testing.T) {
	t.Parallel()
	r := newCrashRig(t)
	r.stop()
	cmd := servertest.Command(servertest.Program(t), "STATE_DIR="+r.dir, "RUNTIME_DIRECTORY="+r.runtimeDir)
	cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", `ulimit -f 1024; exec "$@"`, "sh"}, cmd.Args...)
	r.server = start(t, cmd)
	tickets := r.acquireMany(4000, longestKey)
	r.wantWarning("file too large")
	for _, ticket := range tickets {
		r.release(ticket)
	}
	r.crashAndWantPause(false)
}
