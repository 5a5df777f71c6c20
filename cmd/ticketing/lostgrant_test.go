package main

import (
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// dropGrant relays one connection to a server. It closes granted instead of passing on the
// grant of key, and closes the connection when the server does.
func dropGrant(t *testing.T, server, key string) (addr string, granted <-chan struct{}) {
	l, seen, dropping := servertest.Listen(t), make(chan struct{}), false
	servertest.Relay(t, l, func(int) servertest.Route {
		l.Close()
		return servertest.Route{Addr: server, Drops: func(data []byte, toServer bool) bool {
			if toServer || data == nil {
				return false
			}
			if !dropping && strings.Contains(string(data), key) {
				dropping = true
				close(seen)
			}
			return dropping
		}}
	})
	return l.Addr().String(), seen
}

// The leader dies between commit and reply. The job of two hosts runs once, long before the
// lost grant's lease of 250 s expires.
func TestCronSurvivesALostGrant(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	servertest.Conclusive(t, func() bool { return cronWithALostGrant(t) })
}

func cronWithALostGrant(t *testing.T) bool {
	c, leader, _, _ := waitInCluster(t)
	relay, granted := dropGrant(t, leader.ClientAddr(), "nightly")
	host := func(addrs ...string) *servertest.Job {
		return servertest.StartJob(t, servertest.ClientCommand(nil, nil, "lock", "nightly", "--addr="+strings.Join(addrs, ","),
			"--keep=250s", "--wait=20s", "--", "echo", "was run"))
	}
	first := host(append([]string{relay}, c.ClientAddrs()...)...)
	select {
	case <-granted:
	case <-first.Ended:
		return false // the leader changed before the grant
	}
	second := host(c.ClientAddrs()...)
	leader.Kill()
	killed := time.Now()
	output := func() string { return first.Out.String() + second.Out.String() }
	servertest.Until(func() bool { return output() != "" })
	t.Logf("the job ran %v after the kill", time.Since(killed))
	<-first.Ended
	<-second.Ended
	if output() != "was run\n" { // on either host: the cancel of the lost grant hands the key to a waiter
		t.Errorf("stdout %q, stderr %q and %q", output(), first.Err.String(), second.Err.String())
	}
	return true
}
