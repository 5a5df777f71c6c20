package admin

import (
	"context"
	"errors"
	"net/http"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
)

// initTimeout is how long one order to bootstrap lasts. The command repeats it while the nodes wait for each other.
const initTimeout = 5 * time.Second

// handleInit orders this node to bootstrap a new cluster. There is no leader yet, so it is never forwarded.
func (s *Server) handleInit(w http.ResponseWriter, r *http.Request) {
	var body api.Init
	decoded := decodeChange(w, r, &body)
	if !decoded {
		return
	}
	if s.cluster == nil {
		writeError(w, http.StatusNotFound, "this node is not in a cluster")
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), initTimeout)
	defer cancel()
	err := s.cluster.Init(ctx, body.Force)
	s.withError(err).Info("cluster init", "force", body.Force, "from", r.RemoteAddr)
	if errors.Is(err, replica.ErrWaiting) {
		writeJSON(w, http.StatusServiceUnavailable, api.Answer{Error: err.Error(), Waiting: true})
		return
	}
	code, answer := s.responseFor(err)
	writeJSON(w, code, answer)
}
