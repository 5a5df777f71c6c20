package servertest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"ticketing.example/internal/replica"
)

// scraper closes each connection, which would otherwise count among the server's open files.
var scraper = &http.Client{Timeout: Timeout, Transport: &http.Transport{DisableKeepAlives: true}}

// Fetch gets a page of the admin endpoint.
func (p *Process) Fetch(path string) (status int, body string, err error) {
	return fetch(p.Admin, path)
}

func fetch(addr, path string) (status int, body string, err error) {
	resp, err := scraper.Get("http://" + addr + path)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(b), err
}

// Metrics is one scrape: values by series, such as `name{label="x"}`.
type Metrics map[string]float64

// Sum adds up a metric over all its labels.
func (m Metrics) Sum(name string) (sum float64) {
	for series, v := range m {
		if series == name || strings.HasPrefix(series, name+"{") {
			sum += v
		}
	}
	return sum
}

// ReadMetrics scrapes the server until every loop's figures are newer than the request;
// a busy loop shows its last published ones. It also retries when the server has closed the
// connection because this process was slow.
func (p *Process) ReadMetrics() (Metrics, error) {
	for begin := time.Now(); ; {
		asked := time.Now()
		status, body, err := p.Fetch("/metrics")
		if errors.Is(err, io.EOF) && p.Running() && time.Since(begin) < Timeout {
			continue
		}
		if err != nil {
			return nil, err
		}
		if status != http.StatusOK {
			return nil, fmt.Errorf("/metrics: status %d", status)
		}
		m, err := parseMetrics(body)
		if err != nil {
			return nil, err
		}
		oldest := 0.0
		for series, age := range m {
			if strings.HasPrefix(series, "ticketing_loop_published_age_seconds") {
				oldest = max(oldest, age)
			}
		}
		if oldest <= time.Since(asked).Seconds() {
			return m, nil
		}
		if time.Since(begin) > Timeout {
			return nil, fmt.Errorf("/metrics: a loop has told nothing for %v s", oldest)
		}
	}
}

func parseMetrics(text string) (Metrics, error) {
	m := Metrics{}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		at := strings.LastIndexByte(line, ' ')
		v, err := strconv.ParseFloat(line[at+1:], 64)
		if err != nil || at < 0 {
			return nil, fmt.Errorf("/metrics: %q", line)
		}
		m[line[:at]] = v
	}
	return m, nil
}

// clusterStatus fetches a node's status. It returns the zero value if the node does not answer.
func clusterStatus(addr string) (s replica.Status) {
	if _, body, err := fetch(addr, "/cluster"); err != nil || json.Unmarshal([]byte(body), &s) != nil {
		return replica.Status{}
	}
	return s
}
