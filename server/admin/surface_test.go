package admin

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/compat"
	"ticketing.example/loop"
)

func TestSurfaceOfMetrics(t *testing.T) {
	status := busyCluster()
	disk := status.Members[0].Health
	disk.WritingSeconds, disk.SnapshotSeconds, disk.StallSeconds = new(0.0), new(0.0), new(0.0)
	s := newClusterServer(t, &fakeCluster{status: status})
	s.blocked.Store(&[]blockedKey{{key: "k"}})
	samples, types := scrape(t, s)
	withGroups, _ := newServerWithGroups(t, loop.Lock{Key: []byte("order/1"), Token: 1, Granted: time.Now().Add(-time.Hour)})
	withGroups.scanKeys(t.Context(), time.Now())
	groupSamples, groupTypes := scrape(t, withGroups)
	maps.Copy(samples, groupSamples)
	maps.Copy(types, groupTypes)
	var facts []string
	for name, kind := range types {
		samples[name+" "+kind] = 0
	}
	for series := range samples {
		if strings.HasPrefix(series, "ticketing_") {
			facts = append(facts, series)
		}
	}
	compat.Check(t, "metrics", facts)
}

func TestSurfaceOfRoutes(t *testing.T) {
	s, err := New(Config{
		Source: newFake(), Cluster: &fakeCluster{status: busyCluster(), changes: make(chan string, 1)}, Hosts: []string{"example.com"},
		Logger: slog.New(slog.DiscardHandler), Reload: func(context.Context) error { return nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // profiles return at once
	for method, paths := range map[string]string{
		"GET": `/ /healthz /readyz /metrics /status /history /history/events /history/top /keys /connections /cluster
			/debug/pprof/ /debug/pprof/cmdline
			/debug/pprof/heap /debug/pprof/goroutine /debug/pprof/block /debug/pprof/mutex /debug/pprof/profile /debug/pprof/trace`,
		"POST": "/reload /resume /keys/free /keys/free-matching /connections/end /cluster/add /cluster/remove /cluster/transfer",
	} {
		for path := range strings.FieldsSeq(paths) {
			w := httptest.NewRecorder()
			s.Handler().ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, path, nil))
			if w.Code == http.StatusNotFound && !strings.Contains(w.Body.String(), "HISTORY") || w.Code == http.StatusMethodNotAllowed {
				t.Errorf("released, but now %d: %s %s", w.Code, method, path)
			}
		}
	}
}
