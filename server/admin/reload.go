package admin

import (
	"context"
	"fmt"
	"net/http"
	"os"

	"ticketing.example/internal/api"
)

// handleReload reloads secrets, access rules and certificates as SIGHUP does, and reports the result. It
// concerns this node alone, so it is never forwarded.
func (s *Server) handleReload(w http.ResponseWriter, r *http.Request) {
	var body api.Reload
	decoded := decodeChange(w, r, &body)
	if !decoded {
		return
	}
	if body.PID != 0 && body.PID != os.Getpid() {
		writeError(w, http.StatusConflict, fmt.Sprintf("this node is not process %d", body.PID))
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), changeTimeout)
	defer cancel()
	s.log.Info("reload requested by an operator", "from", r.RemoteAddr)
	err := s.reload(ctx)
	if err != nil {
		err = fmt.Errorf("%s%w", api.ReloadFailed, err)
	}
	code, answer := s.responseFor(err)
	if why := s.reloadError(); answer.Unknown && why != "" {
		// The answer ends with "look at the status", so add what the status would show.
		answer.Error += ", which says: " + why
	}
	writeJSON(w, code, answer)
}
