package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"ticketing.example/internal/test/servertest"
)

// This file benchmarks the server's HTTP API.

// httpConn is one keep-alive connection. It is cheaper than an http.Client, which leaves more CPU to the server.
type httpConn struct {
	net.Conn
	in *bufio.Reader
}

// httpReply is the part of an acquire's response that the release needs.
type httpReply struct{ Token string }

func (r *rig) dialHTTP(addr string) (*httpConn, error) {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	r.onClose(func() { c.Close() })
	return &httpConn{c, bufio.NewReader(c)}, nil
}

func (c *httpConn) send(path, format string, args ...any) error {
	body := fmt.Sprintf(format, args...)
	_ = c.SetDeadline(time.Now().Add(servertest.Timeout))
	_, err := fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body)
	return err
}

func (c *httpConn) post(path, format string, args ...any) (reply httpReply, err error) {
	if err := c.send(path, format, args...); err != nil {
		return reply, err
	}
	resp, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return reply, err
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return reply, errors.Join(fmt.Errorf("%s: %s %s", path, resp.Status, body), err)
	}
	if len(body) > 0 { // the baseline server sends no body
		err = json.Unmarshal(body, &reply)
	}
	return reply, err
}

// startGateway starts a server with the gateway, its HTTP API, listening on addr.
func (r *rig) startGateway() (p *process, addr string, err error) {
	addr = servertest.FreeAddr()
	p, err = ticketing(1, "HTTP_ADDR="+addr).start(r)
	return p, addr, err
}

// gatewayPair returns a function that acquires and releases a key over a new HTTP connection.
func (r *rig) gatewayPair(addr string) (pairFunc, error) {
	c, err := r.dialHTTP(addr)
	return func(key string, granted func()) error {
		grant, err := c.post("/v1/acquire", `{"key":%q}`, key)
		granted()
		if err == nil {
			_, err = c.post("/v1/release", `{"key":%q,"token":%q}`, key, grant.Token)
		}
		return err
	}, err
}

func gatewayCallers(r *rig) (load, error) {
	p, addr, err := r.startGateway()
	if err != nil {
		return nil, err
	}
	return callers(p, 64, 64, func() (pairFunc, error) { return r.gatewayPair(addr) })
}

func emptyHandlerCallers(r *rig) (load, error) {
	p, err := r.startSelf(floorVariable + "=http")
	if err != nil {
		return nil, err
	}
	return callers(p, 64, 64, func() (pairFunc, error) { return r.gatewayPair(p.Client) })
}

// measureHTTP measures the HTTP API: throughput of 64 keep-alive connections on uncontended keys, latency of
// an occasional request under binary-protocol load, and memory of waiting requests.
func measureHTTP(o *options, out *figures) error {
	const row = "HTTP API"
	all, err := compete(o, gatewayCallers, emptyHandlerCallers)
	if err != nil {
		return err
	}
	for i, row := range []string{row, "empty `net/http` handler"} {
		out.cell(row, "pairs/s", all[i].of(rate))
		out.cell(row, "server CPU per pair, µs", all[i].of(serverCPU))
		out.cell(row, "p99, ms", all[i].latencyMillis(.99))
	}
	out.note("CPU relative to the empty handler", all[0].relativeTo(all[1], serverCPU)).atMost(2.5)

	if all, err = compete(o.longer(2), occasionalRequest(false), occasionalRequest(true)); err != nil {
		return err
	}
	busy := all[1].of(p50)
	out.note("a request beside binary load while another one waits, µs", busy)
	out.note("an occasional request beside binary load, µs", all[0].of(p50)).atMost(busy.Median + 1000)

	return o.withRig(func(r *rig) error {
		waiters := o.size(5000, 200)
		p, addr, err := r.startGateway()
		if err == nil {
			err = r.queueHTTP(p, addr, waiters)
		}
		if err == nil {
			out.note(fmt.Sprintf("server RSS with %d waiting requests, MB", waiters), spreadOf(float64(p.stableResident(5*o.duration))/1e6)).atMost(170)
		}
		return err
	})
}

// queueHTTP leaves the given number of HTTP acquires waiting in the server.
func (r *rig) queueHTTP(p *process, addr string, waiters int) error {
	keys := min(waiters, 10) // the first request for each is granted
	for i := range keys + waiters {
		c, err := r.dialHTTP(addr)
		if err == nil {
			err = c.send("/v1/acquire", `{"key":"k%d","wait_seconds":200,"lease_seconds":250}`, i%keys)
		}
		if err != nil {
			return err
		}
	}
	return awaitWaiters(p, waiters)
}

// occasionalRequest times one HTTP acquire near the end of each trial of binary-protocol load. besideWaiter is
// the control: while another HTTP request waits for a key, the server keeps GOMAXPROCS raised for the gateway.
func occasionalRequest(besideWaiter bool) contestant {
	return func(r *rig) (load, error) {
		p, addr, err := r.startGateway()
		if err == nil && besideWaiter {
			err = r.queueHTTP(p, addr, 1)
		}
		if err != nil {
			return nil, err
		}
		binary, err := r.generate(p, ticketing(1), shape{64, 1}.work())
		if err != nil {
			return nil, err
		}
		pair, err := r.gatewayPair(addr)
		if err == nil {
			err = pair("first", func() {})
		}
		return func(warmup, d time.Duration) (*trial, error) {
			t := trial{latency: newHistogram()}
			done := make(chan error, 1)
			time.AfterFunc(warmup+d*3/4, func() {
				sentAt := nanotime()
				done <- pair("occasional", func() { record(t.latency, nanotime()-sentAt) })
			})
			_, err := binary(warmup, d)
			return &t, errors.Join(err, <-done)
		}, err
	}
}
