package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

const twoTeams = `
[users.loud]
secret_file = "loud"
prefixes = ["loud/"]
max_connections = 20
[users.quiet]
secret_file = "quiet"
prefixes = ["quiet/"]
[quotas."loud/"]
holds = 100
waiters = 50
[quotas."quiet/"]
holds = 100
`

// postAs sends a request with a user's secret. Without a response, the status is 0.
func postAs(ctx context.Context, user, url, body string) (status int, a answer) {
	req, _ := http.NewRequestWithContext(ctx, "POST", url, strings.NewReader(body))
	req.Header.Set("Authorization", "Bearer "+user)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, answer{problem: problem{Detail: err.Error()}}
	}
	defer resp.Body.Close()
	_ = json.NewDecoder(resp.Body).Decode(&a)
	return resp.StatusCode, a
}

// BenchmarkBesideAUserAtItsLimits locks and releases on three nodes, once with the library and once
// over HTTP through a follower. Meanwhile another user presses against its holds, its waiters and
// both kinds of max_connections. The target is no error.
func BenchmarkBesideAUserAtItsLimits(b *testing.B) {
	dir := b.TempDir()
	for name, text := range map[string]string{"access.toml": twoTeams, "loud": "loud", "quiet": "quiet"} {
		if err := os.WriteFile(dir+"/"+name, []byte(text), 0o600); err != nil {
			b.Fatal(err)
		}
	}
	cluster := servertest.NewCluster(b, 3, "ACCESS_FILE="+dir+"/access.toml")
	for _, n := range cluster.Nodes {
		n.Start("HTTP_ADDR=" + n.Host + ":5270")
	}
	url := "http://" + cluster.Follower(cluster.AwaitLeader()).Host + ":5270/v1/"
	ctx, stop := context.WithCancel(b.Context())
	var pressing sync.WaitGroup
	defer pressing.Wait()
	defer stop()
	connect := func(user string) *client.Client {
		locks, err := client.New(client.Config{Addrs: cluster.ClientAddrs(), Secret: []byte(user)})
		if err != nil {
			b.Fatal(err)
		}
		pressing.Go(func() { <-ctx.Done(); locks.Close() })
		return locks
	}
	press := func(callers int, call func()) {
		for range callers {
			pressing.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
					call()
				}
			})
		}
	}

	if _, err := connect("loud").Acquire(ctx, "loud/0", 0, client.Lease(250*time.Second)); err != nil {
		b.Fatal(err)
	}
	var crowded atomic.Bool
	press(30, func() {
		if _, a := postAs(ctx, "loud", url+"acquire", `{"key": "loud/0", "wait_seconds": 200}`); strings.Contains(a.Detail, "max_connections") {
			crowded.Store(true)
		}
	})
	cluster.Until("its HTTP acquires are refused", crowded.Load)
	var keys atomic.Int64
	for range 30 {
		locks := connect("loud")
		press(8, func() { locks.Acquire(ctx, fmt.Sprint("loud/", keys.Add(1)%200), 0, client.Lease(250*time.Second)) })
		press(8, func() { locks.Acquire(ctx, "loud/0", 0, client.Wait(200*time.Second)) })
	}
	cluster.Until("it is at all of its limits", func() bool {
		m := cluster.AwaitLeader().Metrics()
		return m.Sum("ticketing_quota_holds") == 100 && m.Sum("ticketing_quota_waiters") == 50 && m[`ticketing_refusals_total{reason="connections"}`] > 0
	})

	quiet := connect("quiet")
	for b.Loop() {
		ticket, err := quiet.Acquire(ctx, "quiet/k", 0)
		if err == nil {
			err = ticket.Release(ctx)
		}
		status, a := postAs(ctx, "quiet", url+"acquire", `{"key": "quiet/k", "wait_seconds": 5}`)
		if status == http.StatusOK {
			status, a = postAs(ctx, "quiet", url+"release", fmt.Sprintf(`{"key": "quiet/k", "token": "%d"}`, a.Token))
		}
		if err != nil || status != http.StatusOK {
			b.Fatalf("with the library: %v; over HTTP: %d %s", err, status, a.Detail)
		}
	}
	b.ReportMetric(cluster.AwaitLeader().Metrics().Sum("ticketing_quota_refusals_total"), "refusals-of-the-other")
}
