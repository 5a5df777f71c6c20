package admin

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func TestARefusalNamesWhatHidesTheTableOfSockets(t *testing.T) {
	if !servertest.Isolate(t) {
		return
	}
	need.Require(t, syscall.Mount("proc", "/proc", "proc", 0, "subset=pid"))
	code, why := newServer(t, newFake()).refuseOrdinaryUser(httptest.NewRequest("POST", "/reload", nil))
	if code != http.StatusForbidden || !strings.Contains(why, "ProcSubset=pid") {
		t.Errorf("got %d, %q; want 403 and the unit's setting ProcSubset=pid", code, why)
	}
}
