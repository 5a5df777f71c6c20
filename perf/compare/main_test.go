package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/bench/engine"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// The test binary is the floor when it is asked to be, as compare is. Under the name compare, it is compare.
func TestMain(m *testing.M) {
	serveAsFloor()
	if filepath.Base(os.Args[0]) == "compare" {
		main()
		return
	}
	os.Exit(m.Run())
}

// manyFiles is how many open files the servers need at most.
const manyFiles = 16384

// shortOptions measure next to nothing, against a server that is built for it.
func shortOptions(t *testing.T) *options {
	t.Helper()
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err == nil && files.Max < manyFiles {
		need.Missing(t, "the servers need %d open files, and RLIMIT_NOFILE allows %d", manyFiles, files.Max)
	}
	runtime.LockOSThread() // the servers end with this thread at the latest
	t.Cleanup(runtime.UnlockOSThread)
	o := newOptions(servertest.Program(t), true)
	o.warmup, o.duration, o.rounds = time.Millisecond, 5*time.Millisecond, 2
	o.logf = t.Logf
	var err error
	o.storage, err = o.chooseStorage()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(o.storage.closeIdle)
	return o
}

// Every part gets answers from every server, and the page has markers for each table.
func TestCompare(t *testing.T) {
	t.Run("competitors", func(t *testing.T) {
		for _, program := range []string{"redis-server", "etcd", "strace", postgresProgram("initdb")} {
			need.Tool(t, program)
		}
	})
	manual := t.TempDir()
	if err := os.CopyFS(manual, os.DirFS("../../docs")); err != nil {
		t.Fatal(err)
	}
	docs := filepath.Join(manual, "reference")
	for _, part := range parts {
		if part.name == "before" { // this part needs another binary
			continue
		}
		t.Run(part.name, func(t *testing.T) {
			var all figures
			o := shortOptions(t)
			o.before = o.binary
			if err := part.measure(o, &all); err != nil {
				t.Fatal(err)
			}
			for _, f := range all {
				mayBeZero := part.name == "memory" || strings.Contains(f.Row+f.Column, leasesLost) // RSS is coarse
				if math.IsNaN(f.Median) || math.IsInf(f.Median, 0) || f.Median <= 0 && !mayBeZero {
					t.Error(f)
				}
			}
			table := all.table()
			if table == "" {
				return
			}
			if part.name == "libraries" {
				wantHeadlines(t, all)
			}
			err := publish(docs, part.name, table)
			if written, _ := os.ReadFile(filepath.Join(docs, pageOf(part.name))); err != nil || !strings.Contains(string(written), table) {
				t.Errorf("the page lacks its table: %v", err)
			}
		})
	}
}

func wantHeadlines(t *testing.T, libraries figures) {
	page, err := os.ReadFile("../../README.md")
	path := filepath.Join(t.TempDir(), "README.md")
	err = errors.Join(err, os.WriteFile(path, page, 0o644), publishIn(path, "headlines", headlines(libraries)))
	const head = "begin -->\n| | 1 caller | 64 callers on 64 keys | 64 callers on one key |\n"
	if written, _ := os.ReadFile(path); err != nil || !strings.Contains(string(written), head) || string(written) == string(page) {
		t.Errorf("the README lacks its table: %v", err)
	}
}

// What is measured as a lock is one: two callers of a library never hold a key together.
func TestLibrariesExclude(t *testing.T) {
	o := shortOptions(t)
	o.rounds = 1
	titles, libraries := o.libraries()
	for i, open := range libraries {
		var holders atomic.Int32
		var overlapped atomic.Bool
		var watched library = func(r *rig) (func() (pairFunc, error), error) {
			newPair, err := open(r)
			return func() (pairFunc, error) {
				pair, err := newPair()
				return func(key string, granted func()) error {
					return pair(key, func() {
						granted()
						if holders.Add(1) > 1 {
							overlapped.Store(true)
						}
						time.Sleep(50 * time.Millisecond)
						holders.Add(-1)
					})
				}, err
			}, err
		}
		if _, err := compete(o, watched.calledBy(2, 1)); err != nil || overlapped.Load() {
			t.Errorf("%s: two holders: %v; error: %v", titles[i], overlapped.Load(), err)
		}
	}
}

// A grant of either server pays for the caller's round trip, one between nodes, and a sync.
func TestDelaysAreInjected(t *testing.T) {
	need.Tool(t, "strace")
	need.Tool(t, "etcd")
	o := shortOptions(t)
	o.injected, o.rounds = delays{roundTrip: 20 * time.Millisecond, sync: 20 * time.Millisecond}, 1
	o.duration = 300 * time.Millisecond
	all, err := compete(o, holdIn(o.binary).calledBy(1, 1), library(etcdMutexAtLeader).calledBy(1, 1))
	if err != nil {
		t.Fatal(err)
	}
	for i, title := range []string{"Ticketing", "etcd"} {
		if took := all[i].latencyMillis(.5).Median; took < 60 {
			t.Errorf("%s grants in %v ms, want at least 60", title, took)
		}
	}
}

// A server that is not there is not measured as one that takes no time.
func TestServerThatEnds(t *testing.T) {
	o := shortOptions(t)
	if _, err := compareSubjects(o, pipelined.work(), ticketing(1, "MAX_KEYS=none")); err == nil || !strings.Contains(err.Error(), "MAX_KEYS") {
		t.Errorf("starting with a wrong setting: %v", err)
	}
	for name, connect := range map[string]func(*rig, *process, string) (load, error){
		"generator": func(r *rig, p *process, _ string) (load, error) {
			return r.generate(p, ticketing(1), shape{2, 2}.work())
		},
		"callers": func(r *rig, p *process, addr string) (load, error) {
			return callers(p, 2, 2, func() (pairFunc, error) { return r.gatewayPair(addr) })
		},
	} {
		killed := false
		_, err := compete(o, func(r *rig) (load, error) {
			p, addr, err := r.startGateway()
			if err != nil {
				return nil, err
			}
			run, err := connect(r, p, addr)
			if err == nil {
				_, err = run(0, time.Millisecond)
			}
			p.Kill()
			killed = err == nil
			return run, err
		})
		if !killed || err == nil {
			t.Errorf("%s: measured before the kill: %v; error after it: %v", name, killed, err)
		}
	}
}

func TestSignalLeavesNothingBehind(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []unix.Signal{unix.SIGINT, unix.SIGTERM} {
		dir := servertest.DataDir(t)
		cmd := exec.Command(self, "-ticketing", servertest.Program(t), "-only", "cluster", "-rounds", "1000", "-fs", "host")
		cmd.Args[0], cmd.SysProcAttr = filepath.Join(dir, "compare"), &unix.SysProcAttr{Setpgid: true}
		job := servertest.StartJob(t, cmd)
		if !servertest.Until(func() bool {
			nodes, _ := filepath.Glob(dir + "/compare-data-*/*")
			return len(nodes) >= 2
		}) {
			t.Fatal("no second node has started")
		}
		job.Signal(s)
		job.Exits(128 + int(s))
		if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
			t.Errorf("after %v: left behind: %v, %v", s, left, err)
		}
		if err := unix.Kill(-cmd.Process.Pid, 0); err != unix.ESRCH {
			t.Errorf("after %v: a server is left in the process group: %v", s, err)
		}
	}
}

func TestSignalLeavesNoVolumeBehind(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	_, err = newOptions("", true).volumesOf(servertest.Ext4)
	need.Require(t, err)
	for _, s := range []unix.Signal{unix.SIGINT, unix.SIGKILL} {
		dir := t.TempDir()
		cmd := exec.Command(self, "-ticketing", servertest.Program(t), "-only", "cluster", "-rounds", "1000", "-fs", "ext4", "-quick")
		cmd.Args[0] = filepath.Join(dir, "compare")
		job := servertest.StartJob(t, cmd)
		if !servertest.Until(func() bool {
			logs, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*/compare-data-*/*/wal", cmd.Process.Pid))
			return len(logs) >= 3 && loopDevicesIn(dir) == 3
		}) {
			t.Fatal("three nodes have not started on three volumes")
		}
		job.Signal(s)
		if !servertest.Until(func() bool { return loopDevicesIn(dir) == 0 }) { // a mount would keep its device
			t.Errorf("after %v: %d loop devices are left", s, loopDevicesIn(dir))
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
			t.Errorf("after %v: left behind: %v, %v", s, left, err)
		}
	}
}

// loopDevicesIn counts the loop devices whose images are in dir.
func loopDevicesIn(dir string) (count int) {
	devices, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
	for _, device := range devices {
		image, _ := os.ReadFile(device)
		if strings.HasPrefix(string(image), dir+"/") {
			count++
		}
	}
	return count
}

func TestCommandLine(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args, want string
		status     int
	}{
		{"-servers floor -shape 1x1 -rounds 1", "1×1, µs", 0},
		{"-only pair", `no part is called "pair"`, 1},
		{"-only zones-before -shape 64on64,1x1", `no load is called "1x1"`, 1},
		{"-only pairs -shape 1on1", "must be one of 16x16, 16x64, 1x1, 64x1", 1},
		{"-only zones -sync -1ms", "each must be 0 or more", 1},
		{"-only cluster -shape 64x1", "only the parts pairs, before and zones-before", 1},
		{"-servers floor,flor", `no installed server is called "flor"`, 1},
		{"-servers floor -rounds -1", "must be 0 or more", 1},
		{"-only cluster xfs", `unexpected argument "xfs"`, 1},
		{"-only before -before no-such-program", "-before: must be a program's path", 1},
		{"-only before", "it needs -before", 1},
		{"-only cluster-before", "it needs -before\ncompare: nothing was measured", 1},
	} {
		cmd := exec.Command(self, strings.Fields("-quick -fs host "+c.args)...)
		cmd.Args[0] = filepath.Join(t.TempDir(), "compare")
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != c.status || !strings.Contains(string(out), c.want) {
			t.Errorf("%s: %v, want status %d and %q:\n%s", c.args, err, c.status, c.want, out)
		}
	}
}

func TestLeaderIsProfiled(t *testing.T) {
	o, dir := shortOptions(t), t.TempDir()
	run := func(r *rig) error { return profileLeader(r, dir) }
	o.shape = "2on2"
	if err := o.withRig(run); err == nil || !strings.Contains(err.Error(), "must be one of 1on1") {
		t.Errorf("an unknown shape: %v", err)
	}
	o.shape = "1on1"
	if err := o.withRig(run); err != nil {
		t.Fatal(err)
	}
	if files, err := os.ReadDir(dir); len(files) != len(profiles) {
		t.Errorf("profiles: %v, %v", files, err)
	}
}

func TestDefaultStorageHasAJournal(t *testing.T) {
	o := shortOptions(t)
	_, err := o.volumesOf(servertest.Ext4)
	need.Require(t, err)
	err = o.withRig(func(r *rig) error {
		dir, err := r.nodeDir()
		title, journalled := describeFileSystem(dir)
		if !journalled || !strings.Contains(o.storage.caption(), title) {
			t.Errorf("a node is on %s; the caption is %q", title, o.storage.caption())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestFileSystemsAreNamed(t *testing.T) {
	for _, fs := range fileSystems {
		v, err := servertest.NewVolume(t.TempDir(), fs.FileSystem)
		need.Require(t, err)
		title, journalled := describeFileSystem(v.Dir)
		v.Close()
		if title != fs.Title || journalled != (fs.FileSystem != servertest.Ext4NoJournal) {
			t.Errorf("%s is called %q; journalled is %v", fs.Title, title, journalled)
		}
	}
	if _, err := (&options{fs: "zfs"}).chooseStorage(); err == nil || !strings.Contains(err.Error(), "must be ext4") {
		t.Errorf("an unknown file system: %v", err)
	}
}

// What a driver did not ask for ends the measurement.
func TestParsersObject(t *testing.T) {
	granted := "A\x00\x00\x00\x00\x00\x00\x00\x01"
	for name, c := range map[string]struct {
		proto   protocol
		good    func(s *slot) string
		garbled []string
	}{
		"ticketing": {newTicketingProtocol(),
			func(s *slot) string {
				return granted + string(binary.BigEndian.AppendUint64(nil, s.owner)) + string(s.key[:]) + "\n"
			},
			[]string{"T\x00", "Ebad_key\n", granted + "\x00\x00\x00\x00\x00\x00\x00\x00" + strings.Repeat("k", keySize) + "\n"}},
		"redis": {newSetDel(), func(*slot) string { return "+OK\r\n" }, []string{"$-1\r\n", ":1\r\n", "+OK\r\n:0\r\n"}},
	} {
		for i, reply := range append([]string{""}, c.garbled...) {
			g := &generator{workload: workload{connections: 1, depth: 1, lease: 30}, proto: c.proto}
			conn := newConn(g, 0)
			s := &conn.slots[0]
			conn.acquire(s)
			if i == 0 {
				reply = c.good(s)
			}
			_, err := c.proto.parse(conn, []byte(reply))
			if i == 0 && (err != nil || s.state != awaitingRelease) || i > 0 && err == nil {
				t.Errorf("%s: %q: error %v, state %d", name, reply, err, s.state)
			}
		}
	}
}

// Two who hold a contended key at the same time are noticed.
func TestTwoHolders(t *testing.T) {
	g := &generator{workload: workload{connections: 1, depth: 2, lease: 30, wait: 1, contended: 1}, proto: newTicketingProtocol(),
		holder: []int32{-1}, lastHolder: []int32{-1}, grants: make([]int64, 1)}
	c := newConn(g, 0)
	c.acquire(&c.slots[0])
	c.acquire(&c.slots[1])
	if err := c.granted(&c.slots[0]); err != nil {
		t.Fatal(err)
	}
	if err := c.granted(&c.slots[1]); err == nil {
		t.Error("a second holder is not noticed")
	}
}

// A trial is repeated if leadership moved, and for no other error.
func TestLeadershipLost(t *testing.T) {
	for reply, want := range map[string]bool{"M127.0.0.1:1\n": true, "L127.0.0.1:1\n": true, "Eno_leader\n": true, "Ebad_key\n": false, "X": false} {
		g := &generator{workload: workload{connections: 1, depth: 1, lease: 30}, proto: newTicketingProtocol()}
		if _, err := g.proto.parse(newConn(g, 0), []byte(reply)); err == nil || isLeadershipLost(err) != want {
			t.Errorf("%q: %v, want a lost lead: %v", reply, err, want)
		}
	}
	g := &generator{}
	newConn(g, 0).Ended(engine.ErrEnded)
	if !isLeadershipLost(g.broken) {
		t.Errorf("%v is no lost lead", g.broken)
	}
}

// Quantiles are at most 1 % above what they are, and no duration is left out.
func TestQuantiles(t *testing.T) {
	h := newHistogram()
	for i := range 10_000 {
		record(h, int64(i+1)*100)
	}
	for q, want := range map[float64]float64{.5: 500, .99: 990, .999: 999, 1: 1000} {
		if have := quantile(h, q); have < want || have > want*1.01 {
			t.Errorf("quantile %v: %v µs, want %v", q, have, want)
		}
	}
	record(h, -1)
	record(h, 10*maxRecorded)
	if h.TotalCount() != 10_002 {
		t.Errorf("%d durations", h.TotalCount())
	}
}

// The tool prints every figure with its outcome. The table has only medians of cells.
func TestFigures(t *testing.T) {
	var all figures
	all.cell("a", "pairs/s", spreadOf(1234, 123456, 99999)).atLeast(99999)
	all.cell("b", "µs", spreadOf(.5)).atMost(.4)
	all.note("c", spreadOf(10, 20)).atLeast(15.1)
	all.note("d", spreadOf(.4)).atMost(.4)
	all.cell("a", "µs", spreadOf(123.4))
	want := "[a, pairs/s: 100,000 [1,230 123,000]; target ≥ 100,000: met b, µs: 0.50; target ≤ 0.40: MISSED " +
		"c: 15.0 [10.0 20.0]; target ≥ 15.1: MISSED d: 0.40; target ≤ 0.40: met a, µs: 123]"
	if have := fmt.Sprint(all); have != want {
		t.Errorf("have %s\nwant %s", have, want)
	}
	want = "| | pairs/s | µs |\n|---|---:|---:|\n| a | 100,000 | 123 |\n| b |  | 0.50 |\n"
	if have := all.table(); have != want {
		t.Errorf("have\n%swant\n%s", have, want)
	}
}

func TestCountsHaveNoDecimals(t *testing.T) {
	var all figures
	all.cell("a", "lost", spreadOf(10)).isCount = true
	if have := fmt.Sprint(all) + all.table(); have != "[a, lost: 10]| | lost |\n|---|---:|\n| a | 10 |\n" {
		t.Error(have)
	}
}

// A ratio compares the trials of one round, not the medians.
func TestRatiosArePaired(t *testing.T) {
	trials := func(pairs ...int64) (s series) {
		for _, n := range pairs {
			s = append(s, &trial{wall: time.Second, pairs: n})
		}
		return s
	}
	if have := trials(2, 30, 400).relativeTo(trials(1, 100, 10), rate); have != (spread{2, .3, 40}) {
		t.Error(have)
	}
}

func TestTrialIsTheDifferenceOfTwoReadings(t *testing.T) {
	got := reading{nanos: 50, cpu: 30, pairs: 9}.since(reading{nanos: 10, cpu: 20, pairs: 2})
	if have, want := fmt.Sprint(got.wall, got.cpu, got.pairs), "40ns 10ns 7"; have != want {
		t.Errorf("time, CPU and pairs are %s, want %s", have, want)
	}
}
