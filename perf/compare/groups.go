package main

import (
	"strings"
	"time"
)

// hundredGroups returns a setting that puts every generated key into a group, in which a hold is overdue after a second.
func hundredGroups() string {
	entries := make([]string, 100)
	for i := range entries {
		letter := string(letters[i%len(letters)])
		entries[i] = strings.Repeat(letter, 1+i/len(letters)) + "=1s"
	}
	return "KEY_GROUPS=" + strings.Join(entries, ",")
}

// measureKeyGroups measures the cost of KEY_GROUPS relative to the earlier binary, or else to this one without the setting.
func measureKeyGroups(o *options, out *figures) error {
	before := ticketingBinary(o.before, 1, highLimits...)
	without := ticketing(1, highLimits...)
	with := ticketing(1, append([]string{hundredGroups()}, highLimits...)...)
	all, err := compareSubjects(o, pipelined.work(), before, without, with)
	if err != nil {
		return err
	}
	out.note("CPU per pair without groups, 16×64", all[1].relativeTo(all[0], serverCPU)).atMost(1.05)
	out.note("CPU per pair with 100 groups, 16×64", all[2].relativeTo(all[0], serverCPU)).atMost(1.08)
	if o.quick {
		return nil
	}
	for _, side := range []struct {
		name string
		subject
	}{{"before", before}, {"with 100 groups", with}} {
		name, s := side.name, side.subject
		bytes, err := bytesPerLock(o, s)
		if err != nil {
			return err
		}
		out.note("bytes per lock, "+name, spreadOf(bytes))
		t, err := runThroughScan(o, s)
		if err != nil {
			return err
		}
		out.note("p99.99 in a minute with a scan, µs, "+name, spreadOf(quantile(t.latency, .9999)))
		out.note("longest acquire in that minute, µs, "+name, spreadOf(quantile(t.latency, 1)))
	}
	return nil
}

// runThroughScan loads a server with a million held keys until its first scan of them is over. The callers contend for
// one key, so that a server without groups scans too.
func runThroughScan(o *options, s subject) (t *trial, err error) {
	err = o.withRig(func(r *rig) error {
		p, err := s.start(r)
		if err != nil {
			return err
		}
		if err := fill(p, s, o.lockCount(), 250); err != nil {
			return err
		}
		w := shape{4, 1}.work()
		w.wait, w.contended = 255, 1
		run, err := r.generate(p, s, w)
		if err != nil {
			return err
		}
		t, err = run(5*time.Second, time.Minute)
		return err
	})
	return t, err
}
