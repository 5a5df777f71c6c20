package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"time"

	"ticketing.example/auth"
)

const (
	// requestTimeout bounds the exchange with one node: longer than a node takes for a
	// change at most.
	requestTimeout = 12 * time.Second

	// healthCheckTimeout is how long one of several nodes has to answer at all.
	healthCheckTimeout = 3 * time.Second

	// maxResponseBytes is what is read of an answer: some hundred loops with the longest queues
	// of the longest keys are far below it.
	maxResponseBytes = 16 << 20
)

// Refusal is the answer of a node that does not do what it was asked.
type Refusal struct{ ClusterAnswer }

func (r *Refusal) Error() string {
	switch {
	case r.NotLeader && r.Leader != "":
		return fmt.Sprintf("%s; the leader is %s, whose clients connect to %s: ask its admin endpoint, or give those of all nodes in --admin-addr",
			r.ClusterAnswer.Error, r.Leader, r.LeaderClient)
	case r.NotLeader:
		return r.ClusterAnswer.Error + ", and no leader is known: ask again when there is one"
	}
	return r.ClusterAnswer.Error
}

// ConnectError is a failure to connect to a node, which has therefore done nothing.
type ConnectError struct{ error }

func (e *ConnectError) Unwrap() error { return e.error }

// Ask asks one node, with the admin token if there is one, and returns its answer. The
// error is a Refusal if the node says no, or if a change may have been made without an answer.
func Ask(ctx context.Context, addr string, token []byte, method, path string, body []byte) ([]byte, error) {
	connected := false
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected = true }})
	lost := func(err error) error {
		if !connected {
			return &ConnectError{err}
		}
		if method != http.MethodPost || errors.Is(err, errClientPort) {
			return err
		}
		return &Refusal{ClusterAnswer{Error: fmt.Sprintf("no answer, and the change may have been made: %v", err), Unknown: true}}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, requestTimeout, errors.New("no answer within "+requestTimeout.String()))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+addr+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if token != nil {
		req.Header.Set("Authorization", "Bearer "+string(token))
	}
	resp, err := send(req)
	if err != nil {
		return nil, lost(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1))
	if len(answer) > maxResponseBytes {
		return nil, fmt.Errorf("the answer has more than %d MiB: ask for less", maxResponseBytes>>20)
	}
	switch {
	case err != nil:
		return nil, lost(err)
	case resp.StatusCode == http.StatusOK:
		return answer, nil
	}
	var refused Refusal
	if json.Unmarshal(answer, &refused.ClusterAnswer) != nil || refused.ClusterAnswer.Error == "" {
		return nil, fmt.Errorf("the answer is %s", resp.Status)
	}
	return nil, &refused
}

// AskLeader asks nodes in turn, and passes over those that do not lead or do not answer.
// If all of them are passed over, the error says that a change may have been made, or is that
// of a node that does not lead, if one has answered.
func AskLeader(ctx context.Context, addrs []string, token []byte, method, path string, body []byte) ([]byte, error) {
	var lost, notLeader, unreachable error
	for _, addr := range responsiveFirst(ctx, addrs) {
		answer, err := Ask(ctx, addr, token, method, path, body)
		if err == nil {
			return answer, nil
		}
		var refused *Refusal
		is := errors.As(err, &refused)
		err = fmt.Errorf("%s: %w", addr, err)
		switch {
		case !is:
			unreachable = err
		case refused.NotLeader:
			notLeader = err
		case refused.Unknown:
			lost = err
		case lost != nil: // because the change has been made, perhaps
			return nil, fmt.Errorf("%w; %v", lost, err)
		default:
			return nil, err
		}
	}
	return nil, cmp.Or(lost, notLeader, unreachable)
}

// responsiveFirst moves the node that answers first to the front: one that hangs would be waited for.
func responsiveFirst(ctx context.Context, addrs []string) []string {
	if len(addrs) == 1 {
		return addrs
	}
	ctx, cancel := context.WithTimeout(ctx, healthCheckTimeout)
	defer cancel()
	answers := make(chan string, len(addrs))
	for _, addr := range addrs {
		go func() {
			if _, err := Ask(ctx, addr, nil, http.MethodGet, "/healthz", nil); err != nil {
				addr = ""
			}
			answers <- addr
		}()
	}
	for range addrs {
		if first := <-answers; first != "" {
			return append([]string{first}, slices.DeleteFunc(slices.Clone(addrs), func(a string) bool { return a == first })...)
		}
	}
	return addrs
}

var errClientPort = errors.New("this is the port for clients, not the admin endpoint")

// send sends a request to an admin endpoint and nowhere else: no proxy, no
// redirection.
func send(req *http.Request) (*http.Response, error) {
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return &adminConn{Conn: conn, requestSent: make(chan struct{})}, nil
		},
	}
	resp, err := transport.RoundTrip(req)
	if errors.Is(err, errClientPort) {
		return nil, errClientPort
	}
	return resp, err
}

// adminConn recognises the port for clients, which greets. Package http logs what
// comes before its request, so nothing is read until then.
type adminConn struct {
	net.Conn
	once        sync.Once
	requestSent chan struct{} // closed by the first Write, or by Close
}

// Write implements net.Conn.
func (c *adminConn) Write(b []byte) (int, error) {
	defer c.once.Do(func() { close(c.requestSent) })
	return c.Conn.Write(b)
}

// Close implements net.Conn.
func (c *adminConn) Close() error {
	c.once.Do(func() { close(c.requestSent) })
	return c.Conn.Close()
}

// Read implements net.Conn.
func (c *adminConn) Read(b []byte) (int, error) {
	<-c.requestSent
	n, err := c.Conn.Read(b)
	if line, _, ok := bytes.Cut(b[:n], []byte("\n")); ok {
		if _, greets := auth.ParseGreeting(line); greets {
			return 0, errClientPort
		}
	}
	return n, err
}
