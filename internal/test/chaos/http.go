package chaos

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"ticketing.example/client"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

var web = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: servertest.Patience}

func (n *node) httpAddr() string { return n.Host + ":5270" }

// request is the body of any call of the HTTP API.
type request struct {
	Keys   []string `json:"keys"`
	Token  uint64   `json:"token,string,omitempty"`
	Lease  int      `json:"lease_seconds,omitempty"`
	Wait   int      `json:"wait_seconds,omitempty"`
	Limit  uint16   `json:"limit,omitempty"`
	Shared bool     `json:"shared,omitempty"`
}

func newRequest(keys string, limit uint16, token uint64, lease, wait int) request {
	r := request{Keys: strings.Fields(keys), Token: token, Lease: lease, Wait: wait, Shared: limit == codec.LimitShared}
	if limit > 1 && !r.Shared {
		r.Limit = limit
	}
	return r
}

type response struct {
	Token        uint64 `json:"token,string"`
	ValidMillis  int64  `json:"valid_ms"`
	Code, Detail string
	Keys         []struct{ Waiters int } // of the admin API
}

func (r response) valid() time.Duration { return time.Duration(r.ValidMillis) * time.Millisecond }

func (n *node) post(ctx context.Context, op string, body request) (response, error) {
	return exchange(ctx, http.MethodPost, n.httpAddr()+"/v1/"+op, body)
}

// free frees a hold as an operator does.
func (n *node) free(keys string, token uint64) error {
	_, err := exchange(context.Background(), http.MethodPost, n.AdminAddr()+"/keys/free",
		map[string]string{"key": strings.Fields(keys)[0], "token": fmt.Sprint(token)})
	return err
}

func exchange(ctx context.Context, method, url string, body any) (r response, err error) {
	text, _ := json.Marshal(body)
	if body == nil {
		text = nil
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+url, bytes.NewReader(text))
	if err != nil {
		return r, err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := web.Do(req)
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
