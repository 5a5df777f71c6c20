package main

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// dropGrant relays one connection to a server. It closes granted instead of passing on the
// grant of key, and closes the connection when the server does.
func dropGrant(t *testing.T, server, key string) (addr string, granted <-chan struct{}) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	seen := make(chan struct{})
	go func() {
		front, err := l.Accept()
		if l.Close(); err != nil {
			return
		}
		defer front.Close()
		back, err := net.Dial("tcp", server)
		if err != nil {
			return
		}
		defer back.Close()
		go io.Copy(back, front)
		for buf := make([]byte, codec.MaxExtendedFrame); ; {
			n, err := back.Read(buf)
			if err != nil {
				return
			}
			if strings.Contains(string(buf[:n]), key) {
				close(seen)
				io.Copy(io.Discard, back)
				return
			}
			front.Write(buf[:n])
		}
	}()
	return l.Addr().String(), seen
}

// The leader dies between commit and reply. The job of two hosts runs once, long before the
// lost grant's lease of 250 s expires.
func TestCronSurvivesALostGrant(t *testing.T) {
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
