package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"time"

	"ticketing.example/internal/test/servertest"
)

// httpConn is one keep-alive connection. It takes less CPU from the server than an http.Client.
type httpConn struct {
	net.Conn
	in *bufio.Reader
}

// httpReply has the fields of both servers that a next request needs.
type httpReply struct{ Token, ID, Key string }

// dialHTTP returns a connection that is closed when ctx is done.
func dialHTTP(ctx context.Context, addr string) (*httpConn, error) {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { c.Close() })
	return &httpConn{c, bufio.NewReader(c)}, nil
}

func (c *httpConn) send(path, format string, args ...any) error {
	body := fmt.Sprintf(format, args...)
	_ = c.SetDeadline(time.Now().Add(servertest.Patience))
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
	err = json.Unmarshal(body, &reply)
	return reply, err
}

// startGateway returns a server whose Client is the address of its HTTP API.
func startGateway(o *options, settings ...string) (*process, error) {
	addr := servertest.FreeAddr()
	p, err := ticketing(1, append(settings, "HTTP_ADDR="+addr)...).start(o)
	if err == nil {
		p.Client = addr
	}
	return p, err
}

func gatewayPair(c *httpConn) (pairFunc, error) {
	return func(key string, granted func()) error {
		grant, err := c.post("/v1/acquire", `{"key":%q}`, key)
		if granted(); err == nil {
			_, err = c.post("/v1/release", `{"key":%q,"token":%q}`, key, grant.Token)
		}
		return err
	}, nil
}

// etcdGatewayPair uses one lease per connection. Our keys are valid base64 as they are.
func etcdGatewayPair(c *httpConn) (pairFunc, error) {
	lease, err := c.post("/v3/lease/grant", `{"TTL":%d}`, leaseSeconds)
	return func(key string, granted func()) error {
		lock, err := c.post("/v3/lock/lock", `{"name":%q,"lease":%q}`, key, lease.ID)
		if granted(); err == nil {
			_, err = c.post("/v3/lock/unlock", `{"key":%q}`, lock.Key)
		}
		return err
	}, err
}

func httpContestant(start func() (*process, error), prepare func(*httpConn) (pairFunc, error)) *contestant {
	return &contestant{open: func() (*process, load, func(), error) {
		p, err := start()
		if err != nil {
			return nil, nil, nil, err
		}
		l, err := newCallLoad(p, 64, 1, func(ctx context.Context) (pairFunc, error) {
			c, err := dialHTTP(ctx, p.Client)
			if err != nil {
				return nil, err
			}
			return prepare(c)
		})
		if err != nil {
			return nil, nil, nil, errors.Join(err, p.stop())
		}
		return p, l, nil, nil
	}}
}

// measureHTTP weighs waiting requests, and compares with etcd's lock service over its HTTP gateway.
func measureHTTP(o *options) ([]finding, error) {
	memory, err := weighHTTPWaiters(o)
	if _, missing := exec.LookPath("etcd"); err != nil || missing != nil {
		return memory, err
	}
	ours := httpContestant(func() (*process, error) { return startGateway(o) }, gatewayPair)
	etcd := httpContestant(func() (*process, error) { return startEtcd(o) }, etcdGatewayPair)
	if err := compete(o, []*contestant{ours, etcd}); err != nil {
		return nil, err
	}
	rate := func(_ int, m slice) float64 { return float64(m.pairs) / m.wall.Seconds() / 1000 }
	gain := ours.each(func(i int, m slice) float64 { return rate(i, m) / rate(i, etcd.slices[i]) })
	return append([]finding{
		{What: "Ticketing, 1000 pairs/s", Value: ours.each(rate)},
		{What: "etcd, 1000 pairs/s", Value: etcd.each(rate)},
		{What: "relative to etcd", Value: gain, Bound: 3, Least: true},
	}, memory...), nil
}

func weighHTTPWaiters(o *options) ([]finding, error) {
	const keys = 10 // the first request for each is granted
	waiters := map[bool]int{false: 5000, true: 200}[o.quick]
	p, err := startGateway(o)
	if err != nil {
		return nil, err
	}
	defer p.stop()
	ctx, hangUp := context.WithCancel(context.Background())
	defer hangUp()
	for i := range keys + waiters {
		c, err := dialHTTP(ctx, p.Client)
		if err == nil {
			err = c.send("/v1/acquire", `{"key":"k%d","wait_seconds":200,"lease_seconds":250}`, i%keys)
		}
		if err != nil {
			return nil, err
		}
	}
	var m servertest.Metrics
	if !servertest.Until(func() bool { m, _ = p.ReadMetrics(); return m.Sum("ticketing_waiters") == float64(waiters) }) {
		return nil, fmt.Errorf("%v of %d HTTP requests wait", m.Sum("ticketing_waiters"), waiters)
	}
	megabytes := spreadOf([]float64{float64(p.settled(5*o.slice)) / 1e6})
	return []finding{{What: fmt.Sprintf("server RSS with %d waiting requests, MB", waiters), Value: megabytes, Bound: 250}}, nil
}
