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
	// requestTimeout bounds a request to one node. It exceeds the server's own timeout for a change.
	requestTimeout = 12 * time.Second

	// healthCheckTimeout bounds the search for a responsive node.
	healthCheckTimeout = 3 * time.Second

	// maxResponseBytes is far above the largest status: some hundred event loops with the longest queues and keys.
	maxResponseBytes = 16 << 20
)

// Refusal is a node's error response. With Unknown set, it may also stand for a change that got no response.
type Refusal struct {
	Answer
	NeedsToken bool // the status was 401
}

func (r *Refusal) Error() string {
	switch {
	case r.NotLeader && r.Leader != "":
		return fmt.Sprintf("%s; the leader is %s, whose clients connect to %s: ask its admin endpoint, or give those of all nodes in --admin-addr",
			r.Answer.Error, r.Leader, r.LeaderClient)
	case r.NotLeader:
		return r.Answer.Error + ", and no leader is known: ask again when there is one"
	}
	return r.Answer.Error
}

// ConnectError is a failure to connect to a node, which has therefore done nothing.
type ConnectError struct{ error }

func (e *ConnectError) Unwrap() error { return e.error }

// IsChange reports whether a request can change anything. The preview of /keys/free-matching is a POST that cannot.
func IsChange(method, path string, body []byte) bool {
	var want FreeMatching
	if path == "/keys/free-matching" && json.Unmarshal(body, &want) == nil {
		return want.UpToToken != 0
	}
	return method == http.MethodPost
}

// Do sends a request to one node's admin endpoint, with the admin token if there is one, and returns the
// response body. The error is a Refusal if the node refuses, or if a change was sent and its outcome is
// unknown.
func Do(ctx context.Context, addr string, token []byte, method, path string, body []byte) ([]byte, error) {
	connected, isChange := false, IsChange(method, path, body)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected = true }})
	transportError := func(err error) error {
		if !connected {
			return &ConnectError{err}
		}
		if !isChange || errors.Is(err, errClientPort) {
			return err
		}
		return &Refusal{Answer: Answer{Error: fmt.Sprintf("no answer, and the change may have been made: %v", err), Unknown: true}}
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
		return nil, transportError(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1))
	if len(answer) > maxResponseBytes {
		return nil, fmt.Errorf("the answer has more than %d MiB: ask for less", maxResponseBytes>>20)
	}
	switch {
	case err != nil:
		return nil, transportError(err)
	case resp.StatusCode == http.StatusOK:
		return answer, nil
	case resp.StatusCode == http.StatusMisdirectedRequest:
		return nil, fmt.Errorf("the answer is %s: %s", resp.Status, DescribeRefusedHost(req.URL.Hostname()))
	}
	refused := Refusal{NeedsToken: resp.StatusCode == http.StatusUnauthorized}
	isFromNode := json.Unmarshal(answer, &refused.Answer) == nil && refused.Answer.Error != ""
	gotNoResult := resp.StatusCode == http.StatusBadGateway || resp.StatusCode == http.StatusGatewayTimeout
	switch {
	case !isFromNode && resp.StatusCode >= http.StatusInternalServerError: // such as a proxy that has lost the answer
		return nil, transportError(fmt.Errorf("the answer is %s", resp.Status))
	case !isFromNode:
		return nil, fmt.Errorf("the answer is %s", resp.Status)
	case gotNoResult && !isChange: // another node may do better
		return nil, errors.New(refused.Answer.Error)
	}
	return nil, &refused
}

// DoOnLeader tries the nodes one after another, skipping those that are not the leader or do not answer. If it
// skips all, it returns the most important error: an unknown outcome, then "not the leader", then a node that
// is unreachable.
func DoOnLeader(ctx context.Context, addrs []string, token []byte, method, path string, body []byte) ([]byte, error) {
	answer, _, err := TryOnLeader(ctx, addrs, token, method, path, body)
	return answer, err
}

// TryOnLeader is DoOnLeader, and also reports whether the answer to a change was lost. That can precede a success, whose
// answer then leaves out what the earlier attempt has done.
func TryOnLeader(ctx context.Context, addrs []string, token []byte, method, path string, body []byte) (answer []byte, lost bool, err error) {
	var unknownOutcome, notLeader, unreachable error
	for _, addr := range responsiveFirst(ctx, addrs) {
		answer, err := Do(ctx, addr, token, method, path, body)
		if err == nil {
			return answer, unknownOutcome != nil, nil
		}
		var refused *Refusal
		isRefusal := errors.As(err, &refused)
		err = fmt.Errorf("%s: %w", addr, err)
		switch {
		case !isRefusal:
			unreachable = err
		case refused.NotLeader:
			notLeader = err
		case refused.Unknown:
			unknownOutcome = err
		case unknownOutcome != nil: // this refusal may be the result of the earlier attempt having succeeded
			return nil, true, fmt.Errorf("%w; %v", unknownOutcome, err)
		default:
			return nil, false, err
		}
	}
	if reachedAnEndpoint(unreachable) && !IsChange(method, path, body) {
		unreachable = fmt.Errorf("%w; nothing was changed", unreachable)
	}
	return nil, unknownOutcome != nil, cmp.Or(unknownOutcome, notLeader, unreachable)
}

// reachedAnEndpoint reports whether a request has failed after it was sent to an admin endpoint.
func reachedAnEndpoint(err error) bool {
	_, neverSent := errors.AsType[*ConnectError](err)
	return err != nil && !neverSent && !errors.Is(err, errClientPort)
}

// responsiveFirst moves the quickest node to answer /healthz to the front, so that a hung node causes no delay.
func responsiveFirst(ctx context.Context, addrs []string) []string {
	if len(addrs) == 1 {
		return addrs
	}
	ctx, cancel := context.WithTimeout(ctx, healthCheckTimeout)
	defer cancel()
	answers := make(chan string, len(addrs))
	for _, addr := range addrs {
		go func() {
			if _, err := Do(ctx, addr, nil, http.MethodGet, "/healthz", nil); err != nil {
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

// send performs a request without a proxy, and follows no redirect.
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

// adminConn detects that it is connected to the lock protocol's port by mistake: that port sends a greeting
// first. net/http logs data that arrives before its request, so Read blocks until the request is written.
type adminConn struct {
	net.Conn
	once        sync.Once
	requestSent chan struct{} // closed by the first Write, or by Close
}

func (c *adminConn) Write(b []byte) (int, error) {
	defer c.once.Do(func() { close(c.requestSent) })
	return c.Conn.Write(b)
}

func (c *adminConn) Close() error {
	c.once.Do(func() { close(c.requestSent) })
	return c.Conn.Close()
}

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
