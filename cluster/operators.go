package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/replica"
)

// An operator may send an admin request to any node, but only the leader knows the locks. So nodes forward
// such requests over the peer port, whose certificates authenticate the sender.

const (
	operatorsPath    = "/ticketing/operators"
	maxAdminResponse = 16 << 20 // bytes
	maxAdminRequests = 32       // limit on requests in flight; each holds a descriptor, and its response in memory
)

// AnswerOperators sets the handler for admin requests that other nodes forward.
func (n *Node) AnswerOperators(h http.Handler) { n.adminHandler.Store(&h) }

// isPeerHost reports whether a Host header is an IP address with a port, or a member's peer address. This
// defeats DNS rebinding, in which a web page sends its own host name.
func (n *Node) isPeerHost(host string) bool {
	if _, err := netip.ParseAddrPort(host); err == nil {
		return true
	}
	return slices.ContainsFunc(n.view.Load().Members, func(m state.Member) bool { return m.Peer == host })
}

func (n *Node) handleOperators(w http.ResponseWriter, r *http.Request) {
	if !n.isPeerHost(r.Host) {
		http.Error(w, "this port is for the nodes of the cluster", http.StatusForbidden)
		return
	}
	h := n.adminHandler.Load()
	inFlight := n.adminRequests.Add(1)
	defer n.adminRequests.Add(-1)
	var refused string
	switch {
	case inFlight > maxAdminRequests:
		refused = fmt.Sprintf("has %d forwarded requests in flight: try again", maxAdminRequests)
	case h == nil:
		refused = "leads, and its ADMIN_ADDR is empty"
	default:
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(adminResponseTimeout))
		http.StripPrefix(operatorsPath, *h).ServeHTTP(w, r)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusServiceUnavailable)
	fmt.Fprintf(w, `{"error": "%s %s"}`+"\n", n.cfg.Node, refused)
}

// AskLeader forwards an admin request to the leader. The error wraps ErrNotLeader if this node is the leader
// or knows none.
func (n *Node) AskLeader(ctx context.Context, method, path string, body []byte) (code int, answer []byte, err error) {
	v := n.view.Load()
	leader, known := v.member(v.Lead)
	if !known || v.Role != core.Follower {
		return 0, nil, replica.ErrNotLeader
	}
	return n.forwardAdmin(ctx, leader, method, path, body)
}

// AskMember gets a page of another member's admin endpoint.
func (n *Node) AskMember(ctx context.Context, name, path string) (code int, answer []byte, err error) {
	m, known := n.view.Load().named(name)
	if !known {
		return 0, nil, fmt.Errorf("%s is not a member", name)
	}
	return n.forwardAdmin(ctx, m, http.MethodGet, path, nil)
}

func (n *Node) forwardAdmin(ctx context.Context, m state.Member, method, path string, body []byte) (code int, answer []byte, err error) {
	client := &http.Client{Transport: n.links.client.Transport} // ctx has the timeout
	req, err := http.NewRequestWithContext(ctx, method, n.cfg.scheme()+"://"+m.Peer+operatorsPath+path, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		return 0, nil, fmt.Errorf("asking %s: %w", m.Name, err)
	}
	defer resp.Body.Close()
	answer, err = io.ReadAll(io.LimitReader(resp.Body, maxAdminResponse+1))
	if len(answer) > maxAdminResponse {
		return 0, nil, fmt.Errorf("the answer of %s has more than %d MiB: ask for less", m.Name, maxAdminResponse>>20)
	}
	return resp.StatusCode, answer, err
}
