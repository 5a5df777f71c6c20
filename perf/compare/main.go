package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/perf/compare/floor"
)

// parts are the sections of the benchmark. A part's name also marks its table in the manual; see pageOf.
var parts = []struct {
	name    string
	measure func(*options, *figures) error
}{
	{"libraries", measureLibraries},
	{"client", measureGoClient},
	{"pairs", measurePairs},
	{"hand-overs", measureHandOvers},
	{"cluster", measureCluster},
	{"zones", measureZones},
	{"failover", measureFailover},
	{"disks", measureDiskFaults},
	{"http", measureHTTP},
	{"memory", measureMemory},
	{"before", measureAgainstBefore},
	{"cluster-before", measureClusterAgainstBefore},
	{"zones-before", measureZonesAgainstBefore},
	{"flushes", measureFlushes},
	{"threads", measureThreads},
	{"crowd", measureManyConnections},
	{"history", measureHistory},
	{"groups", measureKeyGroups},
	{"lateness", measureLateness},
}

// partsOnStorage are the parts with clusters on options.storage, which is named beside their figures.
var partsOnStorage = []string{"libraries", "client", "cluster", "zones", "failover", "disks", "cluster-before", "zones-before"}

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
		o.warmup, o.duration, o.rounds, o.starts = 15*time.Millisecond, 50*time.Millisecond, 4, 1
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
	if slices.Contains(chosen, "flushes") {
		for _, l := range unfiltered.clusterLoads() {
			known = append(known, l.id)
		}
		for _, outage := range outages {
			known = append(known, outage.id)
		}
	}
	if slices.Contains(chosen, "zones-before") {
		for _, l := range zoneLoads {
			known = append(known, l.id)
		}
	}
	if known == nil {
		return errors.New("-shape: only the parts pairs, before, zones-before and flushes have a choice of loads")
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
	if beforeExit(); err != nil {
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
	var names []string
	for _, part := range parts {
		names = append(names, part.name)
	}
	binary := flag.String("ticketing", "bin/ticketing", "the server's binary")
	quick := flag.Bool("quick", false, "short trials; prints only")
	docs := flag.String("docs", "docs/reference", "the directory of performance.md")
	profiles := flag.String("profiles", "", "capture profiles of the server into this directory instead; with -shape, those of a cluster's leader")
	loops := flag.Int("loops", defaultLoops(), "LOOPS of the server whose profiles are captured")
	only := flag.String("only", "", "some parts, separated by commas: "+strings.Join(names, ", ")+"; prints only")
	servers := flag.String("servers", "", "pairs of only these servers, such as ticketing-1,floor,redis-set-del; prints only")
	before := flag.String("before", "", "an earlier binary to compare with; among the servers, before-1 and before-2")
	shape := flag.String("shape", "", "only these loads, such as 1x1,16x64 in pairs and before, or 1on1,1x64,start-up in flushes; prints only")
	fs := flag.String("fs", "", "the clusters' file system: ext4, xfs or ext4-no-journal on loop devices, or host; empty: one with a journal")
	rounds := flag.Int("rounds", 0, "trials of each server; 0: as many as usual")
	syncDelay := flag.Duration("sync", usualZones.sync, "the delay of each sync in zones and zones-before; another value prints only")
	roundTrip := flag.Duration("round-trip", usualZones.roundTrip, "likewise, the delay of each round trip")
	update := flag.Bool("update", false, "with -only: put those parts into the docs")
	flag.Parse()
	if flag.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q: there are only flags, and lists are separated by commas", flag.Arg(0))
	}
	if *rounds < 0 {
		return fmt.Errorf("-rounds %d: must be 0 or more", *rounds)
	}
	if *syncDelay < 0 || *roundTrip < 0 {
		return fmt.Errorf("-sync %v, -round-trip %v: each must be 0 or more", *syncDelay, *roundTrip)
	}
	if *before != "" {
		if _, err := exec.LookPath(*before); err != nil {
			return fmt.Errorf("-before: must be a program's path, such as ./ticketing-0.9.0: %w", err)
		}
	}
	o := newOptions(*binary, *quick)
	o.before, o.shape, o.rounds = *before, *shape, cmp.Or(*rounds, o.rounds)
	o.fs, o.zones = *fs, delays{roundTrip: *roundTrip, sync: *syncDelay}
	if *servers != "" {
		*only, o.servers = "pairs", strings.Split(*servers, ",")
	}
	if *profiles != "" && *shape == "" {
		return o.withRig(func(r *rig) error { return profile(r, *loops, *profiles) })
	}
	// A partial run only prints, except -only with -update.
	otherLoads := *servers != "" || *shape != "" || o.zones != usualZones
	partial := *only != "" && !*update
	if *quick || otherLoads || partial {
		*docs = ""
	}
	chosen := names
	if *only != "" {
		chosen = strings.Split(*only, ",")
	}
	if err := checkNames("-only", "part", chosen, names); err != nil {
		return err
	}
	var err error
	o.storage, err = o.chooseStorage()
	if err != nil {
		return err
	}
	if *profiles != "" {
		return o.withRig(func(r *rig) error { return profileLeader(r, *profiles) })
	}
	if err := o.checkShapes(chosen); err != nil {
		return err
	}
	return measure(o, chosen, *docs)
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
		if slices.Contains(partsOnStorage, part.name) {
			o.logf("  %s", strings.TrimSpace(o.storage.caption()))
			if o.storage.title != usualStorage {
				caption = o.storage.caption()
			}
		}
		if table := all.table(); docs != "" && table != "" {
			err := publish(docs, part.name, table+all.footnotes()+caption)
			if err == nil && part.name == "libraries" { // only this part publishes the machine and versions: a run of another may find a different etcd
				err = errors.Join(publish(docs, "machine", machine()), publishIn(filepath.Join(docs, "../../README.md"), "headlines", headlines(all)+caption))
			}
			if err == nil && part.name == "failover" {
				err = publishIn(filepath.Join(docs, "../../README.md"), part.name, table+caption)
			}
			if err != nil {
				return err
			}
		}
	}
	if !measured {
		return errors.New("nothing was measured")
	}
	return nil
}
