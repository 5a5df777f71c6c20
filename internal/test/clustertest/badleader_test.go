package clustertest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// stallOnce has one write of a node stall.
func stallOnce(t *testing.T, cl *client.Client, n *servertest.Node, length time.Duration) {
	end := slowDisk(t, n, time.Minute)
	defer end()
	go cl.Acquire(t.Context(), fmt.Sprint(time.Now().UnixNano()), 0)
	time.Sleep(length)
}

// One follower's sync is slow once. Then the leader's disk stalls again and again, for nearly as long as it may.
func TestStallingLeaderHandsOverToTheSoundDisk(t *testing.T) {
	t.Parallel()
	for _, followers := range []string{"this version", "0.4.0"} {
		t.Run(followers, func(t *testing.T) {
			previous, stall := "", 2900*time.Millisecond
			if followers == "0.4.0" {
				previous, stall = servertest.ReleasedProgram(t, followers), 2*time.Second
			}
			servertest.Conclusive(t, func() bool { return stallingLeaderHandsOver(t, previous, stall) })
		})
	}
}

// stallingLeaderHandsOver returns false if the machine may have caused an election or a stall.
func stallingLeaderHandsOver(t *testing.T, followers string, stall time.Duration) bool {
	c := started(t, 3)
	leader := c.AwaitLeader()
	for _, n := range c.Nodes {
		defer func() { n.Kill() }()
		if n != leader && followers != "" {
			stopAsPlanned(n.Server)
			startAs(t, n, followers)
			c.AwaitLeader()
		}
	}
	cl, hiccup := dial(t, c), c.Follower(leader)
	term := leader.Status().Term
	stallOnce(t, cl, hiccup, 600*time.Millisecond)
	time.Sleep(time.Second) // for its hello
	if c.AwaitLeader() != leader {
		return false
	}
	stalls := 0
	for ; hiccup.Status().Term == term; stalls++ {
		if stalls == 10 {
			t.Logf("%s still leads after %d stalls", leader.Name, stalls)
			return false // one slow write of the third disk is enough for that, if it runs 0.4.0
		}
		stallOnce(t, cl, leader, stall)
		for range 10 { // fast writes
			go cl.Acquire(t.Context(), fmt.Sprint(time.Now().UnixNano()), 0)
			time.Sleep(100 * time.Millisecond)
		}
	}
	next := c.AwaitLeader()
	if strings.Contains(leader.Log.String(), context.DeadlineExceeded.Error()) {
		t.Error("the leader's own stall has failed the transfer")
	}
	t.Logf("%s leads after %d stalls", next.Name, stalls)
	return next != leader && next != hiccup && strings.Contains(leader.Log.String(), "its_stalled")
}

// A transfer needs the leader's disk, so only its silence helps.
func TestLeaderWhoseWriteHangsIsReplaced(t *testing.T) {
	t.Parallel()
	c := started(t, 3)
	leader, cl := c.AwaitLeader(), dial(t, c)
	hiccup := c.Follower(leader)
	stallOnce(t, cl, hiccup, 600*time.Millisecond)
	time.Sleep(time.Second) // for its hello
	slowDisk(t, leader, time.Hour)
	began := time.Now()
	go cl.Acquire(t.Context(), "key", 0)
	c.Until("another node leads", func() bool { s := hiccup.Status(); return s.Leader != "" && s.Leader != leader.Name })
	t.Logf("replaced after %v", time.Since(began))
}
