package conform

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"ticketing.example/internal/test/servertest"
)

// commandLeases is the table of docs/guide/guarantees.md: the lease of `ticketing lock` for each lease of hold.
var commandLeases = map[seconds]seconds{10: 16, 20: 28, 30: 38}

const httpLease = 10 * time.Second

func httpAddr(n *servertest.Node) string { return n.Host + ":5270" }

// otherHolders are the holders of TestMildFaults that use no library: `ticketing lock`, and an HTTP caller of a follower.
type otherHolders struct {
	command  *servertest.Job
	lease    time.Duration // the command's
	stopHTTP context.CancelFunc
	httpErr  chan error // gets the result of holdByHTTP
}

func (s *site) startOtherHolders(key string, holdLease seconds, withHTTP bool) *otherHolders {
	lease := commandLeases[holdLease].duration()
	var addrs []string // in the order that the faults expect
	for _, n := range s.nodes {
		addrs = append(addrs, n.ClientAddr())
	}
	cmd := exec.Command(servertest.Program(s.t), "lock", key+"-command", "--lease="+lease.String(),
		"--addr="+strings.Join(addrs, ","), "--", "sh", "-c", "echo running; exec sleep 600")
	cmd.Env = servertest.Environ()
	if s.ca != "" {
		cmd.Env = append(cmd.Env, "TICKETING_TLS_CA="+s.ca)
	}
	o := &otherHolders{command: servertest.StartJob(s.t, cmd), lease: lease, httpErr: make(chan error, 1)}
	ctx, stop := context.WithCancel(s.t.Context())
	o.stopHTTP = stop
	if withHTTP {
		url := "http://" + httpAddr(s.nodes[1]) + "/v1/"
		go func() { o.httpErr <- holdByHTTP(ctx, url, key+"-http") }()
	}
	o.command.AwaitStdout(0, "running")
	return o
}

// outlastLeases waits until both leases have needed a renewal. It fails if a holder has lost its lock.
func (o *otherHolders) outlastLeases() error {
	select {
	case <-o.command.Ended:
		return fmt.Errorf("ticketing lock has exited: %s", o.command.Err)
	case err := <-o.httpErr:
		return fmt.Errorf("the HTTP caller: %w", err)
	case <-time.After(o.lease):
		return nil
	}
}

func (o *otherHolders) stop() {
	o.stopHTTP()
	_ = o.command.Cmd.Process.Signal(syscall.SIGTERM) // it may have exited
	<-o.command.Ended
}

// holdByHTTP holds a key by the rules of docs/guide/http.md, until ctx is done or the lock is lost.
func holdByHTTP(ctx context.Context, url, key string) error {
	var token string
	validUntil := time.Now().Add(httpLease)
	for ctx.Err() == nil {
		route, fields := "acquire", ""
		if token != "" {
			route, fields = "extend", fmt.Sprintf(`, "token": %q, "limit": 1`, token)
		}
		sent := time.Now()
		answer, err := post(ctx, url+route, fmt.Sprintf(`{"key": %q, "lease_seconds": %v%s}`, key, httpLease.Seconds(), fields), validUntil)
		switch {
		case err != nil:
			return err
		case answer.Code == "unavailable" || answer.Code == "indeterminate":
			time.Sleep(100 * time.Millisecond)
			continue
		case answer.Code != "":
			return errors.New(route + ": " + answer.Code)
		case token == "":
			token = answer.Token
		}
		validUntil = sent.Add(time.Duration(answer.ValidMillis) * time.Millisecond)
		time.Sleep(httpLease / 3)
	}
	return ctx.Err()
}

type httpAnswer struct {
	Token       string `json:"token"`
	ValidMillis int64  `json:"valid_ms"`
	Code        string `json:"code"` // of an error
}

func post(ctx context.Context, url, body string, deadline time.Time) (answer httpAnswer, err error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return answer, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return answer, err
	}
	defer resp.Body.Close()
	err = json.NewDecoder(resp.Body).Decode(&answer)
	return answer, err
}
