package history

import (
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/shard"
)

// Runs returns the latest run and the keep time of each key, in the order of keys.
func (r *Recorder) Runs(keys []string) []api.Runs {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.collectLocked()
	since := time.Unix(0, max(r.started.UnixNano(), r.lastDropAt.Load())).UTC()
	all := make([]api.Runs, len(keys))
	for i, key := range keys {
		if listed := r.listed[key]; listed != nil {
			all[i] = listed.runs
		} else if holds := r.store.series[seriesID{key: key}]; holds != nil {
			for at := holds.oldest; at != nil; at = entryOf(at).next {
				entryOf(at).addTo(&all[i], key, r.cfg.Node)
			}
		}
		all[i].Key = key
		all[i].Node = r.cfg.Node
		all[i].Since = since
	}
	return all
}

// addTo adds the event to runs, if it is a run.
func (r *record) addTo(runs *api.Runs, key, node string) {
	run := r.event(key, node)
	if !run.IsRun() {
		return
	}
	runs.AddRun(&run)
	if r.kept {
		isCutShort := r.ending != shard.ByExpiry
		runs.AddKeep(&api.Keep{Granted: run.Granted, Seconds: run.HeldSeconds, Inexact: isCutShort || r.inherited})
	}
}
