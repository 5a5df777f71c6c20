package history

import (
	"slices"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/internal/config/quota"
	"ticketing.example/shard"
)

// topKeys sums wait times and timeouts by minute and key, for /history/top. It forgets the least contended
// keys, so the sums are lower bounds.
type topKeys struct {
	past    []minute // oldest first
	current minute
}

type minute struct {
	start time.Time // by Recorder.steady
	rows  []api.TopKey
}

// notableWait must equal notableDuration of package shard, or waits would be counted twice or not at all.
const notableWait = time.Second

// topRow returns what a record (one event of the history) adds to the sums. Waits below notableWait do not count
// unless they timed out, because the shard reports their total separately, in ShortWaits notes. A job's skip is a
// wait, but no timeout.
func (r *record) topRow(key string) (row api.TopKey, counts bool) {
	row = api.TopKey{Key: key, WaitedSeconds: r.waited.Seconds()}
	switch {
	case r.ending == shard.ByTimeout && !r.skipped:
		row.Timeouts = 1
	case r.ending == shard.WaitCancelled:
		row.Canceled = 1
	}
	return row, row.Timeouts > 0 || r.waited >= notableWait
}

func (t *topKeys) add(key string, r *record, quotas *quota.Table) {
	row, counts := r.topRow(key)
	if !counts {
		return
	}
	now := &t.current
	if start := time.Unix(0, r.steadyAt).Truncate(time.Minute); start.After(now.start) {
		t.past = append(t.past, minute{now.start, slices.Clone(mostContended(now.rows, topPerMinute, quotas))})
		t.past = slices.Delete(t.past, 0, max(0, len(t.past)-topMinutes))
		*now = minute{start, now.rows[:0]}
	}
	now.rows = append(now.rows, row)
	if len(now.rows) == topRows {
		now.rows = mostContended(now.rows, topRows/2, quotas)
	}
}

// mostContended sums rows by key, and keeps at most limit. To be fair between quotas (key prefixes with their own
// limits), it takes the most contended key of each quota, then the second of each, and so on.
func mostContended(rows []api.TopKey, limit int, quotas *quota.Table) []api.TopKey {
	if quotas == nil {
		return api.Rank(rows, limit)
	}
	rows = api.Rank(rows, len(rows))
	seen, rank := map[int]int{}, map[string]int{}
	for _, row := range rows {
		i := quotas.Index([]byte(row.Key))
		rank[row.Key] = seen[i]
		seen[i]++
	}
	slices.SortStableFunc(rows, func(a, b api.TopKey) int { return rank[a.Key] - rank[b.Key] })
	return rows[:min(limit, len(rows))]
}

func (t *topKeys) rowsSince(since time.Time) []api.TopKey {
	rows := []api.TopKey{}
	for _, m := range append(slices.Clip(t.past), t.current) {
		if !m.start.Before(since) {
			rows = append(rows, m.rows...)
		}
	}
	return rows
}
