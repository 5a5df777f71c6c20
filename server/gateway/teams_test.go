package gateway

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

func TestCheckWarnsOfAnUnreachableQuota(t *testing.T) {
	rules, write := accessFile(t)
	write("access.toml", "[users.a]\nsecret_file='a.secret'\nprefixes=['billing/']\n[quotas.'biling/']\nholds=1000000")
	out, code := servertest.Output(t, "serve", "--check", "--access-file="+strings.TrimPrefix(rules, "ACCESS_FILE="))
	if code != 0 || !strings.Contains(out, "prefix=biling/") || !strings.Contains(out, "holds add up to 1000000") {
		t.Errorf("exit code %d: %s", code, out)
	}
}

func TestHolderAtMaxConnectionsSurvivesASilentLoss(t *testing.T) {
	t.Parallel()
	rules, _ := accessFile(t)
	s, _ := start(t, rules)
	proxy := servertest.Listen(t)
	var firstLost atomic.Bool
	servertest.Relay(t, proxy, func(n int) servertest.Route {
		return servertest.Route{Addr: s.Client, Drops: func([]byte, bool) bool { return n == 0 && firstLost.Load() }}
	})
	locks, err := client.New(client.Config{Addrs: []string{proxy.Addr().String()}, Secret: []byte("old")})
	if err != nil {
		t.Fatal(err)
	}
	defer locks.Close()
	ticket, err := locks.Acquire(t.Context(), "a/k", 0, client.Lease(250*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	firstLost.Store(true)
	if !servertest.Until(func() bool {
		err = locks.ReleaseSet(t.Context(), []string{"a/k"}, ticket.Token())
		return err == nil || errors.Is(err, client.ErrNotHeld)
	}) {
		t.Errorf("the last release returned %v, want success or ErrNotHeld", err)
	}
}
