package main

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/perf/compare/floor"
)

// part is a section of the benchmark.
type part struct {
	name      string // also marks its table in the manual; see pageOf
	measure   func(*options, *figures) error
	onStorage bool // it has clusters on options.storage, which is named beside its figures
}

var parts = []part{
	{name: "libraries", measure: measureLibraries, onStorage: true},
	{name: "client", measure: measureGoClient, onStorage: true},
	{name: "pairs", measure: measurePairs},
	{name: "hand-overs", measure: measureHandOvers},
	{name: "cluster", measure: measureCluster, onStorage: true},
	{name: "zones", measure: measureZones, onStorage: true},
	{name: "failover", measure: measureFailover, onStorage: true},
	{name: "disks", measure: measureDiskFaults, onStorage: true},
	{name: "http", measure: measureHTTP},
	{name: "memory", measure: measureMemory},
	{name: "before", measure: measureAgainstBefore},
	{name: "cluster-before", measure: measureClusterAgainstBefore, onStorage: true},
	{name: "zones-before", measure: measureZonesAgainstBefore, onStorage: true},
	{name: "threads", measure: measureThreads},
	{name: "crowd", measure: measureManyConnections},
}

// options holds the command line and the settings derived from it.
type options struct {
	binary   string
	before   string // an earlier binary, or empty
	quick    bool
	servers  []string // the servers whose pairs are measured; nil: all
	shape    string   // the only loads to measure, separated by commas; empty: all
	fs       string   // the -fs flag
	storage  *storage
	zones    delays        // what the parts zones and zones-before inject
	injected delays        // what the clusters of the current part get
	warmup   time.Duration // unmeasured start of each trial
	duration time.Duration // measured part of each trial
	rounds   int           // trials of each server per start
	starts   int           // how often all servers are started
	logf     func(format string, args ...any)
}

func newOptions(binary string, quick bool) *options {
	o := &options{
		binary: binary, quick: quick, zones: usualZones,
		warmup: 40 * time.Millisecond, duration: 200 * time.Millisecond, rounds: 6, starts: 2,
		logf: func(format string, args ...any) { fmt.Printf(format+"\n", args...) },
	}
	if quick {
		o.warmup, o.duration = 15*time.Millisecond, 50*time.Millisecond
		o.rounds, o.starts = 4, 1
	}
	return o
}

// longer returns a copy of o whose trials are longer by the given factor.
func (o options) longer(times time.Duration) *options {
	o.warmup, o.duration = times*o.warmup, times*o.duration
	return &o
}

// includes reports whether the -shape flag selects a load.
func (o *options) includes(id string) bool {
	return o.shape == "" || slices.Contains(strings.Split(o.shape, ","), id)
}

// checkShapes refuses a load in the -shape flag that none of the chosen parts has.
func (o *options) checkShapes(chosen []string) error {
	if o.shape == "" {
		return nil
	}
	var unfiltered options
	var known []string
	if slices.Contains(chosen, "pairs") || slices.Contains(chosen, "before") {
		for _, sh := range unfiltered.shapes() {
			known = append(known, sh.id())
		}
	}
	if slices.Contains(chosen, "zones-before") {
		for _, l := range zoneLoads {
			known = append(known, l.id)
		}
	}
	if known == nil {
		return errors.New("-shape: only the parts pairs, before and zones-before have a choice of loads")
	}
	slices.Sort(known)
	return checkNames("-shape", "load", strings.Split(o.shape, ","), slices.Compact(known))
}

// checkNames refuses the first of a flag's values that is not known.
func checkNames(flagName, kind string, values, known []string) error {
	for _, name := range values {
		if !slices.Contains(known, name) {
			return fmt.Errorf("%s: no %s is called %q: must be one of %s", flagName, kind, name, strings.Join(known, ", "))
		}
	}
	return nil
}

// size chooses between the full size of a measurement and that of a quick run.
func (o *options) size(full, quick int) int {
	if o.quick {
		return quick
	}
	return full
}

func main() {
	serveAsFloor()
	beforeExit := cleanUpOnSignal()
	err := run()
	beforeExit()
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

// floorVariable is the environment variable that runs this process as a baseline server of package floor:
// "poller" or "http".
const floorVariable = "COMPARE_FLOOR"

// serveAsFloor runs the baseline server if floorVariable selects one, and then never returns.
func serveAsFloor() {
	serve := map[string]func() error{"poller": floor.Serve, "http": floor.ServeHTTP}[os.Getenv(floorVariable)]
	if serve != nil {
		fmt.Fprintln(os.Stderr, "floor:", serve())
		os.Exit(1)
	}
}

func run() error {
	runtime.LockOSThread() // Pdeathsig kills a server when the thread that started it exits, so keep this thread
	f := parseFlags()
	if err := f.validate(); err != nil {
		return err
	}
	o := f.options()
	if f.profiles != "" && f.shape == "" { // a single node needs no storage
		return o.withRig(func(r *rig) error { return profile(r, f.loops, f.profiles) })
	}
	chosen := f.chosenParts()
	if err := checkNames("-only", "part", chosen, partNames()); err != nil {
		return err
	}
	var err error
	o.storage, err = o.chooseStorage()
	if err != nil {
		return err
	}
	if f.profiles != "" {
		return o.withRig(func(r *rig) error { return profileLeader(r, f.profiles) })
	}
	if err := o.checkShapes(chosen); err != nil {
		return err
	}
	if !f.publishes() {
		return measure(o, chosen, "")
	}
	return measure(o, chosen, f.docs)
}

// measure runs the chosen parts. Unless docs is empty, it writes their tables into the manual.
func measure(o *options, chosen []string, docs string) error {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err == nil {
		files.Cur = files.Max
		_ = unix.Setrlimit(unix.RLIMIT_NOFILE, &files) // for the other servers too
	}
	measured := false
	for _, part := range parts {
		if !slices.Contains(chosen, part.name) {
			continue
		}
		o.logf("\n%s", part.name)
		var all figures
		if err := part.measure(o, &all); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
		for _, f := range all {
			o.logf("  %v", f)
		}
		o.storage.closeIdle()
		if len(all) == 0 {
			continue
		}
		measured = true
		caption := ""
		if part.onStorage {
			o.logf("  %s", strings.TrimSpace(o.storage.caption()))
			if o.storage.title != usualStorage {
				caption = o.storage.caption()
			}
		}
		if docs != "" {
			if err := publishPart(docs, part.name, all, caption); err != nil {
				return err
			}
		}
	}
	if !measured {
		return errors.New("nothing was measured")
	}
	return nil
}
