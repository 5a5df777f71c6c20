package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"
)

// A tunnel carries the client protocol from a member's HTTP gateway to the leader, over the
// peer port. The gateway thus needs no secret, client certificate or advertised address.

const (
	tunnelPath = "/ticketing/tunnel"
	maxTunnels = 32 // limit on tunnels served at once; each gateway uses one

	// tunnelGrace is the minimum time that a tunnel stays open after a leader change, for the last replies.
	tunnelGrace = 500 * time.Millisecond
)

// tunnels is the state of the accepting side.
type tunnels struct {
	dial func() (net.Conn, error) // connects to the local server; nil refuses tunnels
	open atomic.Int32
}

// AcceptTunnels sets how to connect to this node's server. Call it before Run and DialLeader.
func (n *Node) AcceptTunnels(dial func() (net.Conn, error)) { n.tunnels.dial = dial }

// Ready reports whether this node is a voter that knows a leader and keeps up with the others. Unlike Status, it ignores
// a write that hangs: if the others are not ahead, a balancer has no better node, and requests can wait for the disk.
func (n *Node) Ready() bool { return n.whyNotInQuorum() == "" }

// DialLeader connects to the leader's server, which may be the local one.
func (n *Node) DialLeader(ctx context.Context) (net.Conn, error) {
	v := n.view.Load()
	leader, known := v.member(v.Lead)
	switch {
	case !known || v.Lead == 0:
		return nil, errors.New("no leader is known")
	case leader.ID == n.id:
		return n.tunnels.dial()
	}
	// A hung leader never closes the connection, so watchLeader closes it once there is a new leader.
	tunnelCtx, cancel := context.WithCancel(context.Background())
	go n.watchLeader(tunnelCtx, leader.ID, cancel)
	defer context.AfterFunc(ctx, cancel)() // ctx cancels only the dial
	conn, err := n.links.upgrade(tunnelCtx, tunnelPath, leader.ID, leader.Peer)
	if err != nil {
		cancel()
		return nil, fmt.Errorf("connecting to the leader %s: %w", leader.Name, err)
	}
	context.AfterFunc(tunnelCtx, func() { conn.Close() })
	return &tunnel{conn, cancel}, nil
}

// watchLeader calls replaced when a leader other than id has been known for tunnelGrace.
func (n *Node) watchLeader(ctx context.Context, id uint64, replaced func()) {
	for {
		lead := n.view.Load().Lead
		select {
		case <-ctx.Done():
			return
		case <-time.After(tunnelGrace):
		}
		if lead != id && lead != 0 {
			replaced()
		}
	}
}

// tunnel is the dialing side of a tunnel. Calling cancel closes Conn.
type tunnel struct {
	net.Conn
	cancel func()
}

// Close implements net.Conn. It closes in the background, because closing a TLS connection may block.
func (t *tunnel) Close() error {
	t.cancel()
	return nil
}

// CloseWrite half-closes the tunnel.
func (t *tunnel) CloseWrite() error { return closeWrite(t.Conn) }

func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return c.Close()
}

// bypassesAccessFile reports whether a member's gateway may need no secret, and so would let callers bypass this
// node's ACCESS_FILE. That is so if the member's version ignores that file, or its settings are unknown.
func (n *Node) bypassesAccessFile(member uint64) bool {
	theirs := n.peers.Load().of(member).Settings
	return n.cfg.Auth && n.settings().Access != "" && (theirs == nil || !theirs.Auth)
}

// handleTunnel accepts a tunnel, and copies bytes both ways between it and the local server.
func (n *Node) handleTunnel(w http.ResponseWriter, r *http.Request) {
	defer n.tunnels.open.Add(-1)
	if n.tunnels.open.Add(1) > maxTunnels || n.tunnels.dial == nil {
		http.Error(w, "no tunnel is available", http.StatusServiceUnavailable)
		return
	}
	if from, _ := strconv.ParseUint(r.Header.Get("Ticketing-From"), 16, 64); n.bypassesAccessFile(from) {
		http.Error(w, "the leader has users, and this member needs no secret", http.StatusForbidden)
		return
	}
	_, member := n.acceptUpgrade(w, r)
	if member == nil {
		return
	}
	defer member.Close()
	server, err := n.tunnels.dial()
	if err != nil {
		return
	}
	defer server.Close()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		io.Copy(server, member)
		closeWrite(server)
		io.Copy(io.Discard, member) // closing with unread input would reset the connection and lose the last replies
	}()
	io.Copy(member, server)
	closeWrite(member)
	select {
	case <-sent:
	case <-time.After(tunnelGrace):
	}
}
