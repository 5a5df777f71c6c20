package holdlist

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"testing"

	"ticketing.example/codec"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/need"
)

// steppedVariable names the file in which a child of the test makes its changes.
const steppedVariable = "HOLDLIST_STEPPED_FILE"

// steppedCells are more than a block, so that the list grows twice.
const steppedCells = blockSize + maxCells

// changes are those that the child makes. Each takes effect at once, and gives the list another meaning.
func changes(l *List) []func() {
	lock := Hold{Keys: []byte("k"), Token: 1, Granted: 10, Deadline: 100}
	set := Hold{Keys: longKeys(5), Token: 2, Granted: 20, Deadline: 200, Terms: replica.Terms{Client: longestClient, Owner: 9}}
	longestSet := Hold{Keys: longKeys(codec.MaxSetKeys), Token: 4, Granted: 40, Deadline: 400}
	reader := Hold{Keys: []byte("another"), Token: 3, Granted: 30, Deadline: 300, Terms: replica.Terms{Limit: 2}}
	var a, b Ref
	return []func(){
		func() { l.SetComplete(false) },
		func() { l.SetComplete(true) },
		func() { l.SetClock(10) },
		func() { a = l.Add(&lock) },
		func() { l.SetClock(20) },
		func() { b = l.Add(&set) },
		func() { l.SetExpiry(a, 500, true) },
		func() { l.SetExpiry(a, 100, false) },
		func() { l.SetExpiry(a, 600, false) },
		func() { l.Remove(b) },
		func() { l.Add(&reader) }, // into cells that were in use
		func() { l.Remove(a) },
		func() { l.Add(&set) },
		func() { l.Add(&longestSet) },
		func() { l.Add(&longestSet) }, // into both blocks
		func() { l.SetComplete(false) },
	}
}

func meaningOf(memory []byte) string { return fmt.Sprint(Read(memory)) }

// The child runs in init, because that is on the main thread, which is the traced one.
func init() {
	path := os.Getenv(steppedVariable)
	if path == "" {
		return
	}
	f, _ := os.OpenFile(path, os.O_RDWR, 0)
	memory, err := syscall.Mmap(int(f.Fd()), 0, len(roomFor(1, steppedCells)), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		panic(err)
	}
	all := changes(newLists(memory, 1)[0])
	syscall.Tgkill(os.Getpid(), os.Getpid(), syscall.SIGSTOP)
	for _, change := range all {
		change()
	}
	syscall.RawSyscall(syscall.SYS_EXIT_GROUP, 0, 0, 0)
}

// A debugger runs the changes one instruction at a time. After each, the memory is what a kill would leave.
func TestAKillAfterAnyInstruction(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("single steps can starve the atomic instructions of other processors")
	}
	memory := roomFor(1, steppedCells)
	all := changes(newLists(memory, 1)[0])
	want := []string{meaningOf(memory)}
	for _, change := range all {
		change()
		want = append(want, meaningOf(memory))
	}

	path := t.TempDir() + "/list"
	need.Require(t, os.WriteFile(path, roomFor(1, steppedCells), 0o600))
	runtime.LockOSThread() // only the thread that starts a tracee can control it
	defer runtime.UnlockOSThread()
	child := exec.Command(os.Args[0])
	child.Env = []string{steppedVariable + "=" + path, "GODEBUG=asyncpreemptoff=1", "GOGC=off"}
	child.SysProcAttr = &syscall.SysProcAttr{Ptrace: true}
	need.Require(t, child.Start())
	defer child.Process.Kill()
	var status syscall.WaitStatus
	await := func() {
		if _, err := syscall.Wait4(child.Process.Pid, &status, 0, nil); err != nil {
			t.Fatal(err)
		}
	}
	for await(); status.Stopped() && status.StopSignal() != syscall.SIGSTOP; await() {
		need.Require(t, syscall.PtraceCont(child.Process.Pid, 0))
	}

	var got []string
	var before []byte
	for ; status.Stopped(); await() {
		after, err := os.ReadFile(path)
		need.Require(t, err)
		if !bytes.Equal(after, before) {
			got = append(got, meaningOf(after))
		}
		before = after
		need.Require(t, syscall.PtraceSingleStep(child.Process.Pid))
	}
	if len(got) <= len(want) {
		t.Errorf("%d instructions have changed the memory, want more than one for each of the %d changes", len(got), len(all))
	}
	if got = slices.Compact(got); !slices.Equal(got, want) {
		t.Errorf("the list has had the meanings\n%q, want\n%q", got, want)
	}
}
