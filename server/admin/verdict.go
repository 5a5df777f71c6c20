package admin

import (
	"cmp"
	"fmt"
	"slices"

	"ticketing.example/internal/api"
)

// A scheduled job keeps its key after a success, and releases it otherwise. This file judges its runs, for the dashboard
// and for `ticketing history`. The server sees no exit code, so no verdict says "failed". A false alarm is a fault too,
// so where the history cannot tell, the verdict is a doubt.

// keepSlackSeconds is how much shorter than the recorded keep time a success can be, and still be released: a client
// counts that time on its own clock, and a lease is rounded up.
const keepSlackSeconds = 2

// judgeRun sets the Outcome and Unkept of an event. keep is its key's keep time, or nil if no run was kept. It returns
// why the event does not tell whether the work was done, or "".
func judgeRun(e *api.Event, keep *api.Keep) (doubt string) {
	switch {
	case !e.IsRun() || e.Ended == "" || e.Ended == "kept":
	case e.Kept:
		e.Outcome = "kept, then " + e.Ended
	case keep == nil:
		return "no kept run is recorded"
	case e.Inherited:
		e.Outcome = e.Ended + " after a restart or failover"
		return "the run spans a restart or a failover"
	case e.Ended == "released" && hasOutlasted(e, keep):
		if keep.Inexact {
			return "the keep time is unknown, because each recorded keep was cut short or spans a restart or a failover"
		}
		e.Outcome = "released after the keep time"
		return "a success that outlasts its keep time is released too"
	default:
		e.Outcome = e.Ended + " without a keep"
		e.Unkept = true
	}
	return ""
}

func hasOutlasted(run *api.Event, keep *api.Keep) bool {
	return run.HeldSeconds >= keep.Seconds-min(keepSlackSeconds, keep.Seconds/2)
}

// jobHistory is what the nodes of a cluster know of the runs of some keys.
type jobHistory struct {
	byKey    map[string][]api.Runs
	coverage []api.Coverage // an element for each node, also if it did not answer
}

func newJobHistory(runs []api.Runs, coverage []api.Coverage) jobHistory {
	h := jobHistory{byKey: map[string][]api.Runs{}, coverage: coverage}
	for _, ofNode := range runs {
		h.byKey[ofNode.Key] = append(h.byKey[ofNode.Key], ofNode)
	}
	return h
}

// merged returns the latest run and the keep time of a key, over all nodes.
func (h jobHistory) merged(key string) (all api.Runs) {
	for _, ofNode := range h.byKey[key] {
		all.AddRun(ofNode.Latest)
		all.AddKeep(ofNode.Keep)
	}
	return all
}

// judgeJob says how the latest finished run of a key has ended. So an alarm lasts while the next run is working.
func (h jobHistory) judgeJob(key string) api.Job {
	runs := h.merged(key)
	job := api.Job{Key: key, UsesKeep: runs.Keep != nil}
	if runs.Latest == nil {
		job.Doubt = "no finished run is recorded"
		return job
	}
	job.Run = new(*runs.Latest)
	job.Doubt = judgeRun(job.Run, runs.Keep)
	if gap := h.gapAfter(job.Run); job.Doubt == "" && gap != "" {
		job.Doubt = "a later run may be missing, because " + gap
	}
	job.Alarm = job.Run.Unkept && job.Doubt == ""
	return job
}

// gapAfter returns why the history may lack a later run, or "".
func (h jobHistory) gapAfter(run *api.Event) string {
	if run.Ended == "" { // it still holds the key
		return ""
	}
	for _, c := range h.coverage {
		if c.Error != "" {
			return fmt.Sprintf("the history of %s is missing", cmp.Or(c.Node, "current holds"))
		}
	}
	nodes := h.byKey[run.Key]
	if len(nodes) < len(h.coverage) {
		return "a node has another release, or other KEY_GROUPS"
	}
	if !slices.ContainsFunc(nodes, func(ofNode api.Runs) bool { return ofNode.HoldsListed }) {
		return "no leader has listed the current holds"
	}
	for _, ofNode := range nodes {
		if ofNode.Since.After(run.Time) {
			return fmt.Sprintf("%s has restarted or dropped events since", cmp.Or(ofNode.Node, "the server"))
		}
	}
	return ""
}
