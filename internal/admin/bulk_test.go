package admin

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ticketing.example/loop"
)

func TestFreeMatching(t *testing.T) {
	now, set := time.Now(), []string{"a", "b/set"}
	locks := []loop.Lock{
		{Key: []byte("b/1"), Token: 1, Granted: now, Name: "cron"},
		{Key: []byte("b/10"), Token: 2, Granted: now, Name: "web"},
		{Key: []byte("a"), Token: 3, Granted: now, Name: "cron", Set: set},
		{Key: []byte("b/set"), Token: 3, Granted: now, Name: "cron", Set: set},
		{Key: []byte("b/reserved"), Granted: now, Name: "cron", Set: []string{"b/reserved", "z"}, Reserved: true},
		{Key: []byte("b/unknown"), Token: 4},
	}
	const local = "127.0.0.1:9"
	for _, c := range []struct {
		remote, body string
		code         int
		freed        string
	}{
		{local, `{"prefix": "b/"}`, 200, ""},
		{local, `{"prefix": "b/", "up_to_token": "9"}`, 200, "b/1 b/10 a"},
		{local, `{"prefix": "b/", "up_to_token": "2"}`, 200, "b/1 b/10"},
		{local, `{"prefix": "b/1", "holder": "cro", "up_to_token": "9"}`, 200, "b/1"},
		{local, `{"key": "b/1", "up_to_token": "9"}`, 200, "b/1"},
		{local, `{"up_to_token": "9"}`, 400, ""},
		{"10.0.0.9:9", `{"prefix": "b/", "up_to_token": "9"}`, 403, ""},
	} {
		source := newFake()
		source.locks = locks
		r, w := httptest.NewRequest("POST", "/keys/free-matching", strings.NewReader(c.body)), httptest.NewRecorder()
		r.RemoteAddr = c.remote
		r.Header.Set("Content-Type", "application/json")
		if newServer(t, source).Handler().ServeHTTP(w, r); w.Code != c.code || strings.Join(source.freed, " ") != c.freed {
			t.Errorf("%s from %s: %d, freed %q", c.body, c.remote, w.Code, source.freed)
		}
	}
}
