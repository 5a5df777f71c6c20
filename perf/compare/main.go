package main

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/perf/compare/floor"
	"ticketing.example/perf/compare/logfloor"
)

// floorVariable, when set, makes this process the floor.
const floorVariable = "COMPARE_FLOOR"

func main() {
	if os.Getenv(floorVariable) != "" {
		fail(floor.Serve())
		return
	}
	if os.Getenv(logfloor.Role) != "" {
		fail(logfloor.Serve())
		return
	}
	runtime.LockOSThread() // servers die with the thread that started them
	binary := flag.String("ticketing", "bin/ticketing", "the server's binary")
	quick := flag.Bool("quick", false, "a minute instead of all, and print only")
	docs := flag.String("docs", "docs/reference", "the directory of performance.md")
	profiles := flag.String("profiles", "", "capture profiles of the server into this directory instead")
	loops := flag.Int("loops", usualLoops(), "LOOPS of the server whose profiles are captured")
	only := flag.String("only", "", "one part of all: "+strings.Join(partNames(), ", ")+"; prints only")
	servers := flag.String("servers", "", "only these servers, separated by commas, such as ticketing-1,floor,redis-set-del; prints only")
	before := flag.String("before", "", "an earlier binary of the server, as before-1 and before-2 among the servers")
	shape := flag.String("shape", "", "with -servers: only this shape, such as 16x64")
	rounds := flag.Int("rounds", 0, "turns of each server; 0: as many as usual")
	update := flag.Bool("update", false, "with -only: put that part into the docs, beside what was measured before")
	flag.Parse()
	o := newOptions(*binary, *quick)
	o.only = *only
	o.before, o.shape, o.rounds = *before, *shape, cmp.Or(*rounds, o.rounds)
	if *servers != "" {
		o.only, o.servers = "pairs", strings.Split(*servers, ",")
	}
	if *profiles != "" {
		fail(profile(o, *loops, *profiles))
		return
	}
	r := newResult(o)
	if *only != "" && *update {
		fail(r.read(*docs))
	}
	fail(measure(o, r))
	switch {
	case *only != "" && *update && *servers == "":
		fail(r.writePart(*docs, *only))
	case !*quick && *only == "" && *servers == "":
		fail(r.write(*docs))
	}
	for _, t := range targetsOf(r) {
		o.say("%-70s %s", t.what, t.verdict())
	}
}

func fail(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func newOptions(binary string, quick bool) *options {
	o := &options{
		binary: binary, quick: quick, crate: "clients/rust/target/release/ticketing-check",
		settle: 40 * time.Millisecond, slice: 200 * time.Millisecond, rounds: 6, starts: 2,
		say: func(format string, args ...any) { fmt.Printf(format+"\n", args...) },
	}
	if quick {
		o.settle, o.slice, o.rounds, o.starts = 15*time.Millisecond, 50*time.Millisecond, 4, 1
	}
	return o
}

// parts are what there is to measure.
var parts = []struct {
	name    string
	measure func(*options, *result) error
}{
	{"pairs", func(o *options, r *result) (err error) {
		subjects, _ := installed(pairSubjects())
		if o.before != "" && o.servers != nil {
			subjects = append(subjects, earlier(o.before, 1), earlier(o.before, 2))
		}
		if o.servers != nil {
			subjects = slices.DeleteFunc(subjects, func(s subject) bool { return !slices.Contains(o.servers, s.id) })
		}
		chosen := slices.DeleteFunc(slices.Clone(shapes), func(s shape) bool {
			return o.shape != "" && o.shape != fmt.Sprintf("%dx%d", s.Connections, s.Depth)
		})
		r.Pairs, err = measurePairs(o, subjects, chosen)
		return err
	}},
	{"http", findings("http", measureHTTP)},
	{"history", findings("history", measureHistory)},
	{"threads", findings("threads", measureThreads)},
	{"crowd", findings("crowd", measureCrowd)},
	{"protocols", findings("protocols", measureProtocols)},
	{"client-cost", findings("client-cost", measureClientCost)},
	{"libraries", findings("libraries", measureLibraries)},
	{"semaphores", findings("semaphores", measureSemaphores)},
	{"lost-grants", findings("lost-grants", measureLostGrants)},
	{"hand-overs", func(o *options, r *result) (err error) {
		if _, err := exec.LookPath("redis-server"); err != nil {
			return nil // they are compared with Redis alone
		}
		r.HandOvers, err = measureHandOvers(o)
		return err
	}},
	{"bench", func(o *options, r *result) (err error) { r.Bench, err = measureBench(o); return err }},
	{"lateness", func(o *options, r *result) (err error) { r.Lateness, err = measureLateness(o); return err }},
	{"held", func(o *options, r *result) (err error) { r.Held, err = measureHeld(o); return err }},
	{"connected", func(o *options, r *result) (err error) { r.Connected, err = measureConnected(o); return err }},
	{"sweep", func(o *options, r *result) (err error) { r.Sweep, err = measureSweep(o); return err }},
	{"attacks", func(o *options, r *result) (err error) { r.Attacks, err = measureAttacks(o); return err }},
	{"memory", func(o *options, r *result) (err error) { r.Memory, err = measureMemory(o); return err }},
	{"cluster", func(o *options, r *result) (err error) { r.Cluster, err = measureCluster(o); return err }},
}

func partNames() (names []string) {
	for _, part := range parts {
		names = append(names, part.name)
	}
	return names
}

func newResult(o *options) *result {
	return &result{Machine: thisMachine(), Started: time.Now().UTC().Format(time.DateOnly), Versions: versions(o), Quick: o.quick}
}

// measure does all there is to measure, or the one part that is asked for.
func measure(o *options, r *result) error {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err == nil {
		files.Cur = files.Max
		_ = unix.Setrlimit(unix.RLIMIT_NOFILE, &files)
	}
	_, missing := installed(pairSubjects())
	for _, name := range missing {
		o.say("%s is not installed and is left out", name)
	}
	for _, part := range parts {
		if o.only != "" && o.only != part.name {
			continue
		}
		began := time.Now()
		if err := part.measure(o, r); err != nil {
			return err
		}
		o.say("  (%.0f s)", time.Since(began).Seconds())
	}
	return nil
}
