package admin

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/internal/base/timeconv"
	"ticketing.example/internal/config/quota"
	"ticketing.example/internal/replica"
	"ticketing.example/loop"
	"ticketing.example/server/health"
	"ticketing.example/shard"
)

const (
	waitersPerKey = "waiters_per_key" // the per-key queue limit (§7), which has no gauge in a snapshot
	defaultQueues = 10                // default of /status?queues=N, the number of longest queues listed
	maxQueues     = 100

	askTimeout = time.Second // limits all queries to other members together: /status must work without them
)

// handleStatus serves GET /status, a JSON summary of the node's limits, counters and longest queues.
func (s *Server) handleStatus(w http.ResponseWriter, r *http.Request) {
	queues := defaultQueues
	if text := r.URL.Query().Get("queues"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 || n > maxQueues {
			http.Error(w, "queues is 0.."+strconv.Itoa(maxQueues), http.StatusBadRequest)
			return
		}
		queues = n
	}
	snap := s.snapshot(r.Context(), queues)
	status := s.ownStatus(&snap, queues)
	if s.cluster == nil {
		status.Health = health.Judge(status)
	} else {
		s.addCluster(r, status)
	}
	writeJSON(w, http.StatusOK, status)
}

// ownStatus returns what this node knows without asking another. It has no verdict yet. It first refreshes the
// vitals, so that they agree with snap.
func (s *Server) ownStatus(snap *loop.Snapshot, queues int) *api.Status {
	s.Observe(snap, time.Now())
	status := makeStatus(snap, s.build, queues, time.Now())
	status.ReloadError, status.StateDir = s.reloadError(), s.stateDir
	if s.certificateWarnings != nil {
		status.CertificateWarnings = s.certificateWarnings()
	}
	if s.cluster == nil {
		status.Vitals = &replica.Vitals{ProcessVitals: s.Vitals()}
	} else {
		status.Cluster = new(s.cluster.Status())
	}
	return status
}

// addCluster completes the status of a member, and judges its health. For that it fetches the status of its witnesses,
// the members that know something that it does not (health.Witnesses). A member that is asked as a witness asks no
// further member, or the queries would not end.
func (s *Server) addCluster(r *http.Request, status *api.Status) {
	cluster := status.Cluster
	cluster.Hashes = nil // only /cluster has the hashes
	status.PausedUntil = cmp.Or(status.PausedUntil, followerPause(cluster))
	needsQuotas := !cluster.Serving && len(status.Quotas) > 0
	if needsQuotas {
		status.Quotas = nil // only the leader counts quotas, so a follower's zeros would mislead
	}
	isWitness := isFromNode(r) && r.URL.Query().Get("of") != "leader"
	if isWitness {
		status.Health = health.Judge(status)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), askTimeout)
	defer cancel()
	var queries sync.WaitGroup
	witnesses := health.Witnesses(status)
	others := make([]*api.Status, len(witnesses))
	for i, name := range witnesses {
		queries.Go(func() { others[i] = s.statusOf(ctx, name) })
	}
	if needsQuotas && !isFromNode(r) {
		status.Quotas = s.quotasOfLeader(ctx)
	}
	queries.Wait()
	status.Health = health.Judge(status, others...)
}

// statusOf fetches another member's status. It returns nil if that fails.
func (s *Server) statusOf(ctx context.Context, name string) *api.Status {
	var status api.Status
	code, body, err := s.cluster.AskMember(ctx, name, "/status?queues=0")
	if err != nil || code != http.StatusOK || json.Unmarshal(body, &status) != nil {
		return nil
	}
	return &status
}

// quotasOfLeader fetches the quota usage, which only the leader counts. It returns nil if no leader answers.
func (s *Server) quotasOfLeader(ctx context.Context) []api.Gauge {
	var leader api.Status
	code, body, err := s.cluster.AskLeader(ctx, http.MethodGet, "/status?queues=0", nil)
	if err != nil || code != http.StatusOK || json.Unmarshal(body, &leader) != nil {
		return nil
	}
	if leader.Cluster == nil || !leader.Cluster.Serving {
		return nil
	}
	return leader.Quotas
}

// followerPause returns when the pause in grants after a cluster recovery is over, or zero. A follower takes
// it from the cluster's status, because only the leader's lock server knows of the pause.
func followerPause(c *replica.Status) time.Time {
	if c.Serving || c.PauseSeconds == 0 {
		return time.Time{}
	}
	return time.Now().Add(timeconv.FromSeconds(c.PauseSeconds))
}

func userLimits(snap *loop.Snapshot) (all []api.Gauge) {
	for _, user := range slices.Sorted(maps.Keys(snap.UserConnections)) {
		all = appendQuota(all, "connections of "+escapeLabel(user), snap.UserConnections[user])
	}
	return all
}

// appendQuota appends a gauge for c, unless c has no limit.
func appendQuota(all []api.Gauge, name string, c *quota.Counter) []api.Gauge {
	if c.Limit() == quota.Unlimited {
		return all
	}
	return append(all, api.Gauge{Name: name, Used: c.Used(), Limit: c.Limit(), Open: c.Used() < c.Limit()})
}

func makeStatus(snap *loop.Snapshot, build api.Build, queues int, now time.Time) *api.Status {
	longest := longestQueues(snap.Loops, queues)
	total := sumLoops(snap)
	status := &api.Status{
		Version: build.Version, Commit: build.Commit, GoVersion: build.GoVersion,
		Started: afterClockSteps(snap.Started, now), UptimeSeconds: now.Sub(snap.Started).Seconds(),
		Ready: snap.Ready, Draining: snap.Draining, PausedUntil: snap.PausedUntil, Threads: snap.Threads, Busy: snap.Busy,
		StateError: snap.StateError, CrashPauses: snap.CrashPauses,
		Gauges: make([]api.Gauge, 0, len(snap.Gauges)+1),
		Totals: makeTotals(snap, &total),
		Loops:  make([]api.LoopStatus, 0, len(snap.Loops)),
		Queues: make([]api.QueueStatus, 0, len(longest)),
	}
	if v3 := snap.V3; v3 != nil {
		status.V3 = &api.V3{Addr: v3.Addr.String(), Fingerprint: hex.EncodeToString(v3.Fingerprint[:]), Slot: v3.Slot}
	}
	for _, g := range snap.Gauges {
		status.Gauges = append(status.Gauges, api.Gauge(g))
	}
	status.UserLimits = userLimits(snap)
	for _, q := range snap.Quotas.All() {
		keys := escapeLabel(cmp.Or(q.Prefix, "all keys"))
		status.Quotas = appendQuota(status.Quotas, "holds of "+keys, &q.Holds)
		status.Quotas = appendQuota(status.Quotas, "waiters of "+keys, &q.Waiters)
	}
	if queues > 0 {
		perKey := api.Gauge{Name: waitersPerKey, Limit: snap.MaxWaiters}
		if len(longest) > 0 {
			perKey.Used = longest[0].Waiters
		}
		perKey.Open = perKey.Used < perKey.Limit
		status.Gauges = append(status.Gauges, perKey)
	}
	for i := range snap.Loops {
		l := &snap.Loops[i]
		status.Loops = append(status.Loops, api.LoopStatus{
			Connections: l.Connections, Keys: l.Keys, Waiters: l.Waiters, AgeSeconds: snapshotAge(l, now).Seconds(),
		})
	}
	for _, q := range longest {
		status.Queues = append(status.Queues, api.QueueStatus{Key: q.Key, Label: escapeLabel(q.Key), Waiters: q.Waiters})
	}
	return status
}

// afterClockSteps moves a past time by the steps that the wall clock has made since, in whole seconds, so that the
// result is stable. Readers of a status add the uptime to its start, to get the server's clock.
func afterClockSteps(past, now time.Time) time.Time {
	steps := now.Round(0).Sub(past) - now.Sub(past) // Round drops the monotonic reading
	return past.Add(steps.Round(time.Second))
}

func makeTotals(snap *loop.Snapshot, total *totals) api.Totals {
	closed := make(map[string]uint64, len(total.closed))
	for reason, n := range total.closed {
		closed[loop.EndReason(reason).String()] = n
	}
	c := &total.shard
	return api.Totals{
		Granted: c.Granted, Timeout: c.TimedOut, Busy: total.busy(), Parked: c.Parked, Left: c.Left,
		Released: c.Released, NotHeld: c.NotHeld, Handovers: c.Handovers, Expiries: c.Expiries,
		Refusals: total.refusals(snap),
		Accepted: snap.Accepted, AcceptErrors: snap.AcceptErrors, Closed: closed, Panics: snap.Panics,
	}
}

// longestQueues merges the loops' queues, longest first. Ties are ordered by key, so that the dashboard does
// not flicker.
func longestQueues(loops []loop.LoopSnapshot, limit int) []shard.Queue {
	var all []shard.Queue
	for i := range loops {
		all = append(all, loops[i].Queues...)
	}
	slices.SortFunc(all, func(a, b shard.Queue) int {
		return cmp.Or(cmp.Compare(b.Waiters, a.Waiters), strings.Compare(a.Key, b.Key))
	})
	return all[:min(limit, len(all))]
}
