package gateway

import (
	"errors"
	"io"
	"net"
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

// lossyWriter drops what is written once lost is set.
type lossyWriter struct {
	io.Writer
	lost *atomic.Bool
}

func (w lossyWriter) Write(b []byte) (int, error) {
	if w.lost.Load() {
		return len(b), nil
	}
	return w.Writer.Write(b)
}

func TestHolderAtMaxConnectionsSurvivesASilentLoss(t *testing.T) {
	t.Parallel()
	rules, _ := accessFile(t)
	s, _ := start(t, rules)
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	var firstLost atomic.Bool
	go func() {
		for lost := &firstLost; ; lost = new(atomic.Bool) {
			from, err := proxy.Accept()
			if err != nil {
				return
			}
			defer from.Close()
			to, err := net.Dial("tcp", s.Client)
			if err != nil {
				return
			}
			defer to.Close()
			forward := func(to, from net.Conn, lost *atomic.Bool) {
				if _, _ = io.Copy(lossyWriter{to, lost}, from); !lost.Load() {
					to.Close()
				}
			}
			go forward(to, from, lost)
			go forward(from, to, lost)
		}
	}()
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
		t.Error(err)
	}
}
