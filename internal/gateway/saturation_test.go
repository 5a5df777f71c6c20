package gateway

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/client"
	"ticketing.example/codec"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// loudUser presses against one resource until ctx is done.
type loudUser struct {
	ctx         context.Context
	leader, url string
	running     sync.WaitGroup
}

// pipeline keeps the socket of each connection full of a frame.
func (u *loudUser) pipeline(connections int, frame func(connection int) []byte) {
	for i := range connections {
		conn, err := net.Dial("tcp", u.leader)
		if err != nil || auth.Login(conn, []byte("loud")) != nil {
			continue
		}
		_ = conn.(*net.TCPConn).SetWriteBuffer(8 << 10)
		context.AfterFunc(u.ctx, func() { _ = conn.(*net.TCPConn).SetLinger(0); conn.Close() })
		u.running.Go(func() { _, _ = io.Copy(io.Discard, conn) })
		u.running.Go(func() {
			frames := bytes.Repeat(frame(i), 256)
			for _, err := conn.Write(codec.AppendHello(nil, [codec.ClientIDSize]byte{byte(i)}, "")); err == nil; {
				_, err = conn.Write(frames)
			}
		})
	}
}

func (u *loudUser) post(callers int, op, body string) {
	c := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}
	context.AfterFunc(u.ctx, c.CloseIdleConnections)
	for range callers {
		u.running.Go(func() {
			for u.ctx.Err() == nil {
				req, _ := http.NewRequestWithContext(u.ctx, "POST", u.url+op, strings.NewReader(body))
				req.Header.Set("Authorization", "Bearer loud")
				if resp, err := c.Do(req); err == nil {
					_, _ = io.Copy(io.Discard, resp.Body)
					resp.Body.Close()
				}
			}
		})
	}
}

// BenchmarkRenewalBesideASaturatingUser has three nodes with syncs of 40 ms. One user saturates a
// resource, while another renews a lease and locks a free key, with the library and over HTTP through
// a follower. The targets are no error, and renewals of at most 3 times the idle ones.
func BenchmarkRenewalBesideASaturatingUser(b *testing.B) {
	need.Tool(b, "strace")
	dir, scale := b.TempDir(), 10
	if servertest.SmokeRun() {
		scale = 1
	}
	rules := strings.Replace(twoTeams, "max_connections = 20", "max_connections = 800", 1)
	for name, text := range map[string]string{"access.toml": rules, "loud": "loud", "quiet": "quiet"} {
		if err := os.WriteFile(dir+"/"+name, []byte(text), 0o600); err != nil {
			b.Fatal(err)
		}
	}
	cluster := servertest.NewCluster(b, 3, "ACCESS_FILE="+dir+"/access.toml", "MAX_HOLD=1h")
	for _, n := range cluster.Nodes {
		n.Start("HTTP_ADDR=" + n.Host + ":5270")
	}
	leader := cluster.AwaitLeader()
	url := "http://" + cluster.Follower(leader).Host + ":5270/v1/"
	connect := func(user string) (*client.Client, uint64) {
		locks, err := client.New(client.Config{Addrs: cluster.ClientAddrs(), Secret: []byte(user)})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { locks.Close() })
		ticket, err := locks.Acquire(b.Context(), user+"/held", 0, client.Lease(250*time.Second))
		if err != nil {
			b.Fatal(err)
		}
		return locks, ticket.Token()
	}
	quiet, token := connect("quiet")
	_, loudToken := connect("loud")
	for _, n := range cluster.Nodes {
		end, err := n.SlowDisk(40 * time.Millisecond)
		if err != nil {
			b.Skip(err)
		}
		defer end()
	}

	var keys atomic.Int64
	round := func(b *testing.B) (library, overHTTP time.Duration) {
		post := func(op, format string, args ...any) {
			if status, a := postAs(b.Context(), "quiet", url+op, fmt.Sprintf(format, args...)); status != http.StatusOK {
				b.Fatalf("%s over HTTP: %d %s", op, status, a.Detail)
			}
		}
		begun := time.Now()
		if err := quiet.ExtendWith(b.Context(), []string{"quiet/held"}, token, 250*time.Second); err != nil {
			b.Fatal(err)
		}
		library = time.Since(begun)
		post("extend", `{"key": "quiet/held", "token": "%d", "lease_seconds": 250}`, token)
		overHTTP = time.Since(begun) - library
		if _, err := quiet.Acquire(b.Context(), fmt.Sprint("quiet/", keys.Add(1)), 0, client.Lease(time.Second)); err != nil {
			b.Fatal(err)
		}
		post("acquire", `{"key": "quiet/%d", "wait_seconds": 5, "lease_seconds": 1}`, keys.Add(1))
		return library, overHTTP
	}
	median := func(all []time.Duration) float64 { slices.Sort(all); return all[len(all)/2].Seconds() }
	var idleLibrary, idleHTTP []time.Duration
	for range scale {
		library, overHTTP := round(b)
		idleLibrary, idleHTTP = append(idleLibrary, library), append(idleHTTP, overHTTP)
	}

	renewal := codec.AppendExtend(nil, loudToken, 250, "loud/held")
	for _, c := range []struct {
		name  string
		press func(*loudUser)
	}{
		{"releases", func(u *loudUser) { u.pipeline(19*scale, func(int) []byte { return renewal }) }},
		{"acquires, keys and waiters", func(u *loudUser) {
			u.pipeline(12*scale, func(i int) []byte { return codec.AppendAcquire(nil, 1, uint8(i%2), 1, fmt.Sprint("loud/", i)) })
		}},
		{"connections", func(u *loudUser) { u.pipeline(90*scale, func(int) []byte { return renewal }) }},
		{"HTTP acquires and waits", func(u *loudUser) {
			u.post(70*scale, "acquire", `{"key": "loud/held", "wait_seconds": 1}`)
			u.pipeline(1, func(int) []byte { return renewal }) // so that the disk is busy
		}},
		{"HTTP releases", func(u *loudUser) {
			u.post(100*scale, "release", `{"key": "loud/held", "token": "1"}`)
			u.pipeline(1, func(int) []byte { return renewal })
		}},
		{"HTTP extensions of the token", func(u *loudUser) {
			u.post(10*scale, "extend", fmt.Sprintf(`{"key": "loud/held", "token": "%d", "lease_seconds": 9}`, token))
		}},
	} {
		b.Run(c.name, func(b *testing.B) {
			ctx, stop := context.WithCancel(b.Context())
			loud := &loudUser{ctx: ctx, leader: leader.ClientAddr(), url: url}
			defer loud.running.Wait()
			defer stop()
			c.press(loud)
			round(b) // while the load builds up
			var library, overHTTP []time.Duration
			for b.Loop() {
				one, other := round(b)
				library, overHTTP = append(library, one), append(overHTTP, other)
			}
			b.ReportMetric(1000*median(idleLibrary), "idle-ms")
			b.ReportMetric(median(library)/median(idleLibrary), "library/idle")
			b.ReportMetric(median(overHTTP)/median(idleHTTP), "HTTP/idle")
			b.ReportMetric(slices.Max(append(library, overHTTP...)).Seconds()/median(idleHTTP), "worst/idle")
		})
	}
}
