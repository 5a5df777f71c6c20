package main

import (
	"cmp"
	"flag"
	"fmt"
	"os/exec"
	"strings"
)

// flags is the command line, as given. parseFlags describes each field.
type flags struct {
	binary   string
	quick    bool
	docs     string
	profiles string
	loops    int
	only     string
	servers  string
	before   string
	shape    string
	fs       string
	rounds   int
	zones    delays
	update   bool
}

func parseFlags() *flags {
	f := &flags{}
	flag.StringVar(&f.binary, "ticketing", "bin/ticketing", "the server's binary")
	flag.BoolVar(&f.quick, "quick", false, "short trials; prints only")
	flag.StringVar(&f.docs, "docs", "docs/reference", "the directory of performance.md")
	flag.StringVar(&f.profiles, "profiles", "", "capture profiles of the server into this directory instead; with -shape, those of a cluster's leader")
	flag.IntVar(&f.loops, "loops", defaultLoops(), "LOOPS of the server whose profiles are captured")
	flag.StringVar(&f.only, "only", "", "some parts, separated by commas: "+strings.Join(partNames(), ", ")+"; prints only")
	flag.StringVar(&f.servers, "servers", "", "pairs of only these servers, such as ticketing-1,floor,redis-set-del; prints only")
	flag.StringVar(&f.before, "before", "", "an earlier binary to compare with; among the servers, before-1 and before-2")
	flag.StringVar(&f.shape, "shape", "", "only these loads, such as 1x1,16x64 in pairs and before, or 64on64 in zones-before; prints only")
	flag.StringVar(&f.fs, "fs", "", "the clusters' file system: ext4, xfs or ext4-no-journal on loop devices, or host; empty: one with a journal")
	flag.IntVar(&f.rounds, "rounds", 0, "trials of each server; 0: as many as usual")
	flag.DurationVar(&f.zones.sync, "sync", usualZones.sync, "the delay of each sync in zones and zones-before; another value prints only")
	flag.DurationVar(&f.zones.roundTrip, "round-trip", usualZones.roundTrip, "likewise, the delay of each round trip")
	flag.BoolVar(&f.update, "update", false, "with -only: put those parts into the docs")
	flag.Parse()
	return f
}

func (f *flags) validate() error {
	if flag.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q: there are only flags, and lists are separated by commas", flag.Arg(0))
	}
	if f.rounds < 0 {
		return fmt.Errorf("-rounds %d: must be 0 or more", f.rounds)
	}
	if f.zones.sync < 0 || f.zones.roundTrip < 0 {
		return fmt.Errorf("-sync %v, -round-trip %v: each must be 0 or more", f.zones.sync, f.zones.roundTrip)
	}
	if f.before != "" {
		if _, err := exec.LookPath(f.before); err != nil {
			return fmt.Errorf("-before: must be a program's path, such as ./ticketing-0.21.0: %w", err)
		}
	}
	return nil
}

func (f *flags) options() *options {
	o := newOptions(f.binary, f.quick)
	o.before = f.before
	o.shape = f.shape
	o.rounds = cmp.Or(f.rounds, o.rounds)
	o.fs = f.fs
	o.zones = f.zones
	if f.servers != "" {
		o.servers = strings.Split(f.servers, ",")
	}
	return o
}

func (f *flags) chosenParts() []string {
	switch {
	case f.servers != "":
		return []string{"pairs"}
	case f.only != "":
		return strings.Split(f.only, ",")
	}
	return partNames()
}

// publishes reports whether the figures go into the manual. Those of a partial run do so only with -update.
func (f *flags) publishes() bool {
	otherLoads := f.servers != "" || f.shape != "" || f.zones != usualZones
	partial := f.only != "" && !f.update
	return !f.quick && !otherLoads && !partial
}

func partNames() (names []string) {
	for _, part := range parts {
		names = append(names, part.name)
	}
	return names
}
