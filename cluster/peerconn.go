package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/internal/transport"
)

// A wire begins as an HTTP request to the port for other nodes, which becomes a connection
// of another protocol. Of two nodes the one with the lower ID asks. If that does not happen soon,
// the other one asks: it may have a new address.

const (
	peerConnPath       = "/ticketing/wire"
	upgradeProtocol    = "ticketing-wire"
	upgradeTimeout     = 10 * time.Second // for TLS and the answer: a node that is very busy takes seconds
	maxUpgradeResponse = 1 << 10          // bytes of the answer
)

// handlePeerConn makes the connection of a request a wire.
func (n *Node) handlePeerConn(w http.ResponseWriter, r *http.Request) {
	from, conn := n.acceptUpgrade(w, r)
	if conn == nil {
		return
	}
	if err := n.adoptNetConn(from, conn); err != nil {
		n.log.Debug("peer connection rejected", "from", from, "error", err)
	}
}

// acceptUpgrade takes over the connection of another member's request. It is nil after a refusal.
func (n *Node) acceptUpgrade(w http.ResponseWriter, r *http.Request) (uint64, net.Conn) {
	from, err := strconv.ParseUint(r.Header.Get("Ticketing-From"), 16, 64)
	to := fmt.Sprintf("%x", n.id)
	if err != nil || r.Header.Get("Upgrade") != upgradeProtocol || r.Header.Get("Ticketing-To") != to || r.Header.Get("Ticketing-Cluster") != n.cfg.Cluster {
		http.Error(w, "this is node "+to+" of cluster "+n.cfg.Cluster, http.StatusPreconditionFailed)
		return 0, nil
	}
	if !n.mayConnect(from) {
		http.Error(w, "only another member asks for this connection", http.StatusForbidden)
		return 0, nil
	}
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return 0, nil
	}
	_, err = fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", upgradeProtocol)
	if err != nil {
		conn.Close()
		return 0, nil
	}
	return from, conn
}

// adoptNetConn makes conn a wire and gives it to the node.
func (n *Node) adoptNetConn(to uint64, conn net.Conn) error {
	w, err := transport.NewPeerConn(to, conn)
	if err != nil {
		return err
	}
	n.adopt(w)
	return nil
}

func (n *Node) adopt(w *transport.PeerConn) {
	n.latestConns.Store(w.To, w)
	n.inbox.addConn(w)
}

// isConnected reports whether there is a wire to a node. Any goroutine may ask.
func (n *Node) isConnected(id uint64) bool {
	w, ok := n.latestConns.Load(id)
	return ok && !w.(*transport.PeerConn).Closed()
}

// mayConnect reports whether id is another member, by this node's log or by the newer one of a
// peer: a node that is behind may not know its leader yet.
func (n *Node) mayConnect(id uint64) bool {
	v := n.view.Load()
	_, member := v.member(id)
	peers := n.peers.Load()
	for name := range peers.idByName {
		m, _ := v.named(name)
		if h := peers.named(name); h.hasMember(id) && h.MembersAt > v.Index && (m.ID == h.ID || len(v.Members) == 0) {
			member = true
		}
	}
	return member && id != n.id
}

// reportLost tells raft that messages to a node were dropped. Raft sends a node nothing while it
// believes a snapshot to be in flight.
func (n *Node) reportLost(id uint64, snapshot bool) {
	n.inbox.call(func(c *core.Core) {
		c.Unreachable(id)
		if snapshot {
			c.SnapshotSent(id, false)
		}
	})
}

func (n *Node) reportSnapshotSent(id uint64) {
	n.inbox.call(func(c *core.Core) { c.SnapshotSent(id, true) })
}

// dialPeer asks another node for a wire.
func (l *links) dialPeer(ctx context.Context, to uint64, addr string) (*transport.PeerConn, error) {
	conn, err := l.upgrade(ctx, peerConnPath, to, addr)
	if err != nil {
		return nil, err
	}
	return transport.NewPeerConn(to, conn)
}

// upgrade opens a connection that another member takes with acceptUpgrade.
func (l *links) upgrade(ctx context.Context, path string, to uint64, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, upgradeTimeout)
	defer cancel()
	cfg := &l.node.cfg
	tcpConn, err := l.book.Dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { tcpConn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	conn := tcpConn
	if l.tls != nil {
		encryption := l.tls.Clone()
		encryption.ServerName, _, _ = net.SplitHostPort(addr)
		conn = transport.TLSClient(tcpConn, encryption)
	}
	_, err = fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: %s\r\nTicketing-Cluster: %s\r\nTicketing-From: %x\r\nTicketing-To: %x\r\n\r\n",
		path, addr, upgradeProtocol, cfg.Cluster, l.node.id, to)
	if err == nil {
		err = readUpgradeResponse(conn)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// readUpgradeResponse reads the answer to the request, and nothing behind it.
func readUpgradeResponse(conn io.Reader) error {
	var answer []byte
	for b := make([]byte, 1); !strings.HasSuffix(string(answer), "\r\n\r\n"); {
		if len(answer) == maxUpgradeResponse {
			return errors.New("the answer is too long")
		}
		if _, err := io.ReadFull(conn, b); err != nil {
			return err
		}
		answer = append(answer, b[0])
	}
	if line, _, _ := strings.Cut(string(answer), "\r\n"); !strings.HasPrefix(line, "HTTP/1.1 101 ") {
		return fmt.Errorf("answered %q", line)
	}
	return nil
}

// What follows runs on the goroutine that drives the node.

// receive takes a message of a wire in, if it is for the disk that this node has.
func (n *Node) receive(m *raftpb.Message) {
	switch {
	case m.GetTo() != n.id:
	case len(n.received) >= maxMessages: // raft sends again what matters
	case n.receivedBytes >= transport.MaxQueued && len(m.GetEntries()) > 0:
	default:
		n.received = append(n.received, m)
		for _, e := range m.GetEntries() {
			n.receivedBytes += len(e.GetData())
		}
	}
}

// hooks connect the mesh to the core.
func (n *Node) hooks() transport.Hooks {
	return transport.Hooks{
		Receive: n.receive, Closed: n.peerConnClosed, Lost: n.reportLost, SnapshotSent: n.reportSnapshotSent, MayDelay: n.mayDelay,
		Divert: func(m *raftpb.Message) bool { p := n.links.legacyPeer(m.GetTo()); return p != nil && p.add(m) },
	}
}

func (n *Node) peerConnClosed(to uint64) {
	n.core.Disconnected(to)
	n.maybeCheckLeader(to)
	n.reportLost(to, false)  // what was on its way may be lost
	n.links.membersChanged() // a new one is made at once
}

// mayDelay reports whether a follower is late, and this node's own disk would not prolong its wait.
func (n *Node) mayDelay(to uint64) bool {
	return n.core.IsLate(to) && n.meter.medianSync.Load() <= int64(transport.DelayMillis*time.Millisecond)
}
