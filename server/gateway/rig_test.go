package gateway

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"ticketing.example/internal/test/servertest"
)

var spec = sync.OnceValues(func() (*openapi3.T, error) {
	doc, err := openapi3.NewLoader().LoadFromData(openAPI)
	if err != nil {
		return nil, err
	}
	// The published schemas of replies are open, so that generated clients accept the fields of later releases.
	for _, schema := range doc.Components.Schemas {
		if schema.Value.Type.Is(openapi3.TypeObject) {
			schema.Value.AdditionalProperties.Has = new(false)
		}
	}
	return doc, doc.Validate(context.Background())
})

// caller checks each exchange against the OpenAPI document.
type caller struct {
	t      *testing.T
	url    string
	client *http.Client
	header http.Header
}

// answer has the Code "ok" for a 200, "proxy" for a proxy's own error and "broken" without a response.
type answer struct {
	result
	problem
	Holders, Waiters int
	Names            []string
	Kept             bool
	LeftMillis       int64 `json:"left_ms"`
}

func newCaller(t *testing.T, addr string) *caller {
	c := &caller{t, "http://" + addr, &http.Client{Transport: &http.Transport{}, Timeout: servertest.Timeout}, http.Header{}}
	t.Cleanup(c.client.CloseIdleConnections)
	return c
}

func start(t *testing.T, settings ...string) (*servertest.Server, *caller) {
	addr := servertest.FreeAddr()
	return servertest.Start(t, append([]string{"HTTP_ADDR=" + addr, "MAX_HOLD=1h", "LOOPS=2"}, settings...)...), newCaller(t, addr)
}

func (c *caller) post(ctx context.Context, op, body string) (a answer) {
	req, _ := http.NewRequestWithContext(ctx, "POST", c.url+"/v1/"+op, strings.NewReader(body))
	req.Header = c.header.Clone()
	resp, err := c.client.Do(req)
	if err != nil {
		return answer{problem: problem{Code: "broken", Detail: err.Error()}}
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	if json.Unmarshal(text, &a) != nil && resp.StatusCode >= 500 {
		return answer{problem: problem{Code: "proxy"}}
	}
	if err := checkExchange(op, body, resp, text, a.Code); err != nil {
		c.t.Errorf("%s %.200s: %s disagrees with openapi.json: %.200v", op, body, text, err)
	}
	a.Code = cmp.Or(a.Code, "ok")
	return a
}

func checkExchange(op, sent string, resp *http.Response, received []byte, code string) error {
	doc, err := spec()
	if err != nil {
		return err
	}
	route := doc.Paths.Find("/v1/" + op).Post
	listed := route.Responses.Status(resp.StatusCode)
	if listed == nil || !strings.Contains(*listed.Value.Description, code) {
		return fmt.Errorf("%d %s is not documented", resp.StatusCode, code)
	}
	if err := matches(route.RequestBody.Value.Content["application/json"], []byte(sent)); err != nil && resp.StatusCode == 200 {
		return err
	}
	return matches(listed.Value.Content[resp.Header.Get("Content-Type")], received)
}

func matches(media *openapi3.MediaType, document []byte) error {
	var value any
	if err := json.Unmarshal(document, &value); err != nil || media == nil {
		return fmt.Errorf("not of the documented media type: %v", err)
	}
	return media.Schema.Value.VisitJSON(value)
}

func (c *caller) want(code, op, format string, args ...any) answer {
	c.t.Helper()
	body := fmt.Sprintf(format, args...)
	a := c.post(c.t.Context(), op, body)
	if a.Code != code {
		c.t.Fatalf("%s %.200s: %+v, want %s", op, body, a, code)
	}
	return a
}

// queue sends an acquire in the background.
func (c *caller) queue(body string) (answered <-chan answer, disconnect func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	done := make(chan answer, 1)
	go func() { done <- c.post(ctx, "acquire", body) }()
	return done, cancel
}

func awaitWaiters(t *testing.T, s *servertest.Server, key string, n int) {
	t.Helper()
	var body string
	if !servertest.Until(func() bool {
		_, body = s.Get("/keys?key=" + key)
		return strings.Contains(body, fmt.Sprintf(`"waiters": %d,`, n))
	}) {
		t.Fatalf("want %d waiters: %s", n, body)
	}
}
