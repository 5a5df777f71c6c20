package cluster

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/core"
)

const (
	// leaderCheckInterval is the time before each dial. A leader that lives has usually made a new wire by then.
	leaderCheckInterval = 5 * time.Millisecond

	// maxLeaderChecks is how often a lost leader is dialled. The listeners of a dying process may be the last to close.
	maxLeaderChecks = 40
)

// checkLeader tells the core for as long as the leader, whose wire has ended, refuses both nodes and clients. Then
// its process has ended, or at least it serves nobody. The peer address alone also refuses while a proxy restarts.
func (l *links) checkLeader(leader uint64) {
	n := l.node
	ctx, cancel := context.WithTimeout(l.ctx, dialTimeout)
	defer cancel()
	report := sync.OnceFunc(func() {
		n.log.Info("the leader refuses connections: the election begins without waiting for its silence")
	})
	for range maxLeaderChecks {
		time.Sleep(leaderCheckInterval)
		v := n.view.Load()
		m, ok := v.member(leader)
		if !ok || ctx.Err() != nil || n.isConnected(leader) || v.Lead != leader && v.Lead != 0 {
			return
		}
		if isConnRefused(l.book.Dial(ctx, "tcp", m.Peer)) && isConnRefused(n.cfg.dialer().DialContext(ctx, "tcp", m.Client)) {
			report()
			n.inbox.call(func(c *core.Core) { _ = c.Step(&raftpb.Message{Type: raftpb.MsgForgetLeader.Enum(), From: &leader}) })
		}
	}
}

func isConnRefused(conn net.Conn, err error) bool {
	if err == nil {
		conn.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// maybeCheckLeader follows the end of a wire. It runs on the goroutine that drives the node.
func (n *Node) maybeCheckLeader(to uint64) {
	if to != n.core.Leader() {
		return
	}
	if _, running := n.links.checking.LoadOrStore(to, true); !running {
		go func() {
			defer n.links.checking.Delete(to)
			n.links.checkLeader(to)
		}()
	}
}
