package cluster

import (
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/replica"
	"ticketing.example/internal/test/servertest"
)

// AskLeader waits for a slow response, and returns up to maxAdminResponse bytes. A longer response is an error, and is
// never truncated.
func TestAskLeaderHandlesSlowAndLongResponses(t *testing.T) {
	t.Parallel()
	r := startCluster(t, 2)
	answer := make([]byte, maxAdminResponse+1)
	for _, n := range r.nodes {
		n.AnswerOperators(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/late":
				time.Sleep(2 * dialTimeout) // the timeout of a hello
			case "/longest":
				w.Write(answer[1:])
			default:
				w.Write(answer)
			}
		}))
	}
	ask := func(path string) (got []byte, err error) {
		servertest.Until(func() bool {
			_, got, err = r.nodeOtherThan(r.awaitLeader()).AskLeader(t.Context(), http.MethodGet, path, nil)
			var cut *net.OpError                                                  // a busy machine can miss the limits of a connection
			return !errors.Is(err, replica.ErrNotLeader) && !errors.As(err, &cut) // the node may be the leader by now, or know none yet
		})
		return got, err
	}
	if _, err := ask("/late"); err != nil {
		t.Errorf("a late answer: %v", err)
	}
	if got, err := ask("/longest"); err != nil || len(got) != maxAdminResponse {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	if got, err := ask("/longer"); err == nil || !strings.Contains(err.Error(), "has more than 16 MiB") || got != nil {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

// The peer port serves at most maxAdminRequests admin requests at once, and refuses the next. So slow ones cannot use
// up the descriptors.
func TestConcurrentAdminRequestsAreLimited(t *testing.T) {
	t.Parallel()
	n := startCluster(t, 1).awaitLeader()
	answer := make(chan struct{})
	n.AnswerOperators(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-answer }))
	ask := func() int {
		resp, err := http.Get("http://" + n.cfg.ListenAddr() + operatorsPath + "/keys")
		if err != nil {
			t.Error(err)
			return 0
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	codes := make(chan int, maxAdminRequests+1)
	for range maxAdminRequests + 1 {
		go func() { codes <- ask() }()
	}
	select {
	case code := <-codes:
		if code != http.StatusServiceUnavailable {
			t.Errorf("one question too many: %d", code)
		}
	case <-time.After(servertest.Timeout):
		t.Errorf("%d questions are answered at once", maxAdminRequests+1)
	}
	close(answer)
	for range maxAdminRequests {
		if code := <-codes; code != http.StatusOK {
			t.Errorf("a question: %d", code)
		}
	}
	if code := ask(); code != http.StatusOK {
		t.Errorf("a question after them: %d", code)
	}
}
