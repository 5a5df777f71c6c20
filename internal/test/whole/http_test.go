//go:build linux && portable

package whole

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"ticketing.example/client"
	"ticketing.example/codec"
	"ticketing.example/loop"
	"ticketing.example/server/gateway"
)

func (p *process) startGateway(server loop.Config) {
	cfg := gateway.Config{
		Dial: p.dialLeader, Ready: p.srv.Ready, Name: "all callers", Access: server.Access, Denied: p.srv.NoteDenial,
		Connections: gateway.MaxConnections, Waiters: server.MaxTotalWaiters / 2, Logger: server.Logger,
	}
	ln, err := p.w.net.Listen(p.addr(httpPort))
	must(err)
	p.gateway = gateway.New(cfg)
	p.w.running.Go(func() { _ = p.gateway.Serve(p.alive, ln) }) // a crash closes the listener
}

// dialLeader and acceptTunnels stand in for cluster/tunnel.go.
func (p *process) dialLeader(ctx context.Context) (net.Conn, error) {
	leader := p.lead.Load()
	switch {
	case p.alive.Err() != nil, p.w.nodes > 1 && leader == 0:
		return nil, errors.New("no leader is known")
	case p.w.nodes == 1, leader == p.id:
		return p.srv.Dial()
	}
	conn, err := p.w.net.Dial(ctx, "tunnel", p.host, p.w.members[leader-1].addr(tunnelPort))
	if err == nil {
		p.w.running.Go(func() {
			defer conn.Close()
			for replaced := false; !replaced && p.alive.Err() == nil; time.Sleep(500 * ms) {
				replaced = p.lead.Load() != leader && p.lead.Load() != 0
			}
		})
	}
	return conn, err
}

func (p *process) acceptTunnels() {
	ln, err := p.w.net.Listen(p.addr(tunnelPort))
	must(err)
	relay := func(to, from net.Conn) {
		if _, err := io.Copy(to, from); err != nil {
			to.Close()
		}
		_ = to.(interface{ CloseWrite() error }).CloseWrite()
	}
	p.w.running.Go(func() {
		for {
			member, err := ln.Accept()
			if err != nil {
				return
			}
			server, err := p.srv.Dial()
			if err != nil {
				member.Close()
				continue
			}
			p.w.running.Go(func() { relay(server, member) })
			p.w.running.Go(func() { relay(member, server); member.Close(); server.Close() })
		}
	})
}

// request is the body of any call of the HTTP API.
type request struct {
	Keys   []string `json:"keys"`
	Token  uint64   `json:"token,string,omitempty"`
	Lease  int      `json:"lease_seconds,omitempty"`
	Wait   int      `json:"wait_seconds,omitempty"`
	Limit  uint16   `json:"limit,omitempty"`
	Slots  uint16   `json:"slots,omitempty"`
	Shared bool     `json:"shared,omitempty"`
}

type response struct {
	Token        uint64 `json:"token,string"`
	Slot         int
	ValidMillis  int64 `json:"valid_ms"`
	Code, Detail string
}

func (r response) valid() time.Duration { return time.Duration(r.ValidMillis) * ms }

var httpHost = netip.MustParseAddr("10.0.2.1")

// post makes one request, on a connection of its own.
func (n *node) post(ctx context.Context, user, op string, body request) (r response, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(body.Wait)*sec+20*sec)
	defer cancel()
	text, _ := json.Marshal(body)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+n.addr(httpPort)+"/v1/"+op, bytes.NewReader(text))
	must(err)
	req.Header.Set("Content-Type", "application/json")
	if n.w.users {
		req.Header.Set("Authorization", "Bearer "+n.w.secret(user))
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(_ context.Context, _, addr string) (net.Conn, error) {
		return n.w.net.Dial(ctx, "http", httpHost, addr)
	}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return r, err
	}
	defer resp.Body.Close()
	switch err = json.NewDecoder(resp.Body).Decode(&r); {
	case r.Code == "not_held":
		return r, client.ErrNotHeld
	case resp.StatusCode != http.StatusOK:
		return r, fmt.Errorf("%s %s", resp.Status, r.Detail)
	}
	return r, err
}

// httpJob follows the rules of docs/guide/http.md. It stays with one node, because requests to several have no order.
func (w *world) httpJob(ctx context.Context, who string) {
	c, n := w.drawClaim(who), pick(w, w.members...)
	free := w.intn(5) == 0
	if free {
		c = w.newClaim(who, w.newKey("own/"))
	}
	body := request{Keys: strings.Fields(c.Key), Lease: int(c.lease / sec), Wait: pick(w, 0, 5, 60), Shared: c.Limit == codec.LimitShared}
	if c.wantsSlots {
		body.Slots = c.Limit
	} else if !body.Shared && len(body.Keys) == 1 {
		body.Limit = c.Limit
	}
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	if w.intn(3) == 0 {
		defer time.AfterFunc(w.upTo(pick(w, 5*ms, 3*sec)), hangUp).Stop()
	}
	asked := w.now()
	w.asking.Add(1)
	granted, err := n.post(ctx, otherUser, "acquire", body)
	w.asking.Add(-1)
	w.trace("%s acquires %s at n%d: %v", who, c.Key, n.id, err)
	if err != nil {
		if ctx.Err() == nil {
			w.judgeHTTPWait(job{claim: c, wait: time.Duration(body.Wait) * sec, free: free}, asked, granted.Code, err)
		}
		return
	}
	if c.wantsSlots {
		c.Slots = []int{granted.Slot}
	}
	w.begin(c, granted.Token, []uint64{granted.Token}, nil)
	body.Token, body.Wait = granted.Token, 0
	until := asked.Add(granted.valid())
	w.wantLease(c, until)
	for range w.intn(6) {
		w.rely(c, until)
		time.Sleep(w.upTo(c.lease / 2))
		if asked = w.now(); asked >= until {
			break
		}
		body.Lease = pick(w, int(c.lease/sec), int(c.lease/sec), 2, 300)
		until = min(until, asked.Add(time.Duration(body.Lease)*sec))
		w.rely(c, until)
		extended, err := n.post(context.Background(), otherUser, "extend", body)
		w.trace("%s extends %s by %d s: %v", who, c.Key, body.Lease, err)
		if err == nil && w.now() < until {
			until = asked.Add(extended.valid())
		} else if errors.Is(err, client.ErrNotHeld) && w.now() < until {
			w.deny(c, "an extension")
		}
		if err != nil { // the request may still be executed, after the next one
			w.rely(c, until)
			time.Sleep(w.upTo(c.lease))
			break
		}
	}
	w.rely(c, min(until, w.now()))
	_, err = n.post(context.Background(), otherUser, "release", request{Keys: body.Keys, Token: body.Token})
	w.trace("%s releases %s: %v", who, c.Key, err)
}
