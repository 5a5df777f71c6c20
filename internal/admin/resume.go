package admin

import (
	"context"
	"net/http"

	"ticketing.example/internal/admin/api"
)

// handleResume cancels the pause after a crash or a cluster recovery, during which no key is granted because
// forgotten holders may still be working.
func (s *Server) handleResume(w http.ResponseWriter, r *http.Request) {
	if code, why := s.refuseChange(r); code != 0 {
		writeJSON(w, code, api.ResumeAnswer{Error: why})
		return
	}
	// In a cluster the pause is replicated, so cancel it there first.
	if cluster, ok := s.cluster.(interface{ Resume(context.Context) error }); ok {
		ctx, cancel := context.WithTimeout(r.Context(), changeTimeout)
		defer cancel()
		if err := cluster.Resume(ctx); err != nil {
			code, answer := s.responseFor(err)
			writeJSON(w, code, answer)
			return
		}
	}
	paused, err := s.source.Resume()
	s.withError(err).Warn("crash pause cancelled by an operator", "paused", paused, "from", r.RemoteAddr)
	if err != nil {
		writeJSON(w, http.StatusServiceUnavailable, api.ResumeAnswer{Error: err.Error()})
		return
	}
	writeJSON(w, http.StatusOK, api.ResumeAnswer{Paused: paused})
}
