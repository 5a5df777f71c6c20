package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

// Waiters that fill a connection pool block the holder's release. With the second pool of the HTTP guide's rules,
// all callers get the key, long before a lease expires.
func TestReleasesNeedAPoolOfTheirOwn(t *testing.T) {
	t.Parallel()
	const callers, poolSize = 10, 5
	addr := servertest.FreeAddr()
	s := servertest.Start(t, "HTTP_ADDR="+addr)
	first, second := newPool(addr, poolSize), newPool(addr, poolSize)
	ctx, cancel := context.WithTimeout(t.Context(), servertest.Timeout)
	defer cancel()
	token, err := first.acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	var waiters sync.WaitGroup
	defer waiters.Wait()
	for range callers - 1 {
		waiters.Go(func() {
			token, err := first.acquire(ctx)
			if err == nil {
				err = second.release(ctx, token)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	s.AwaitMetric("ticketing_waiters", poolSize)
	brief, cancelBrief := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancelBrief()
	if err := first.release(brief, token); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a release through the full pool: %v", err)
	}
	if err := second.release(ctx, token); err != nil {
		t.Error(err)
	}
}

// pool is an HTTP client with a limited number of connections. It locks the key k.
type pool struct {
	url    string
	client *http.Client
}

func newPool(addr string, size int) pool {
	return pool{"http://" + addr + "/v1/", &http.Client{Transport: &http.Transport{MaxConnsPerHost: size}}}
}

func (p pool) acquire(ctx context.Context) (token string, err error) {
	return p.post(ctx, "acquire", `{"key":"k","wait_seconds":250,"lease_seconds":250}`)
}

func (p pool) release(ctx context.Context, token string) error {
	_, err := p.post(ctx, "release", fmt.Sprintf(`{"key":"k","token":%q}`, token))
	return err
}

func (p pool) post(ctx context.Context, route, body string) (token string, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, p.url+route, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := p.client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", route, response.Status)
	}
	var answer struct{ Token string }
	err = json.NewDecoder(response.Body).Decode(&answer)
	return answer.Token, err
}
