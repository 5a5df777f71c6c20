package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
)

// In a cluster only the leader has the locks. This file lets an operator use any node's admin endpoint: a
// follower forwards such requests to the leader over the peer port.

// fromNodeKey marks the context of a request that another node has forwarded. That node has already
// authorized the request.
type fromNodeKey struct{}

func isFromNode(r *http.Request) bool { return r.Context().Value(fromNodeKey{}) != nil }

var forwardablePaths = map[string]bool{
	"/status": true, "/history": true, "/keys": true, "/keys/free": true, "/connections": true, "/connections/end": true,
	"/cluster/add": true, "/cluster/remove": true, "/cluster/transfer": true, "/resume": true,
	"/history/events": true, "/history/top": true, "/keys/free-matching": true,
}

// ForNodes returns the handler for requests that other nodes of the cluster forward.
func (s *Server) ForNodes() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !forwardablePaths[r.URL.Path] {
			writeError(w, http.StatusForbidden, "this request cannot be forwarded")
			return
		}
		s.handler.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), fromNodeKey{}, true)))
	})
}

// onLeader wraps a handler that needs the leader's state. A follower that knows the leader forwards the
// request there. Any other node runs next itself.
func (s *Server) onLeader(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if s.cluster == nil || isFromNode(r) {
			next(w, r)
			return
		}
		status := s.cluster.Status()
		if status.Serving || status.Leader == "" || status.Leader == status.Node {
			next(w, r)
			return
		}
		if r.Method == http.MethodPost {
			s.log.Info("admin change forwarded to the leader", "change", r.URL.Path, "from", r.RemoteAddr)
		}
		// Detach from r.Context(): the change may remove this very node, which cancels that context.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), changeTimeout)
		defer cancel()
		body, err := io.ReadAll(io.LimitReader(r.Body, maxChangeBytes+1))
		r.Body = io.NopCloser(bytes.NewReader(body)) // restore the body for next
		var code int
		var answer []byte
		if err == nil {
			code, answer, err = s.cluster.AskLeader(ctx, r.Method, r.URL.RequestURI(), body)
		}
		switch {
		case err == nil:
			w.Header().Set("Content-Type", "application/json; charset=utf-8")
			w.WriteHeader(code)
			w.Write(answer)
		case errors.Is(err, replica.ErrNotLeader): // leadership has changed meanwhile
			next(w, r)
		default:
			writeJSON(w, http.StatusBadGateway, leaderFailed(status.Leader, api.IsChange(r.Method, r.URL.Path, body), err))
		}
	}
}

// leaderFailed returns the answer to a forwarded request that the leader has not answered.
func leaderFailed(leader string, isChange bool, err error) api.Answer {
	text := "no answer from the leader " + leader
	if isChange {
		text += ", and the change may have been made"
	}
	return api.Answer{Error: fmt.Sprintf("%s: %v", text, err), Leader: leader, Unknown: isChange}
}

// checkLeader returns ErrNotLeader on a member that does not lead. onLeader lets such a member answer if it knows no
// leader, so a handler needs this check if the member's own state would pass for the cluster's.
// A leader gets that error too while its Raft goroutine does not answer, because its status then names no leader.
func (s *Server) checkLeader() error {
	if s.cluster == nil {
		return nil
	}
	if status := s.cluster.Status(); status.Leader != status.Node {
		return replica.ErrNotLeader
	}
	return nil
}

// onLeaderIfRequested applies onLeader only to requests with ?of=leader.
func (s *Server) onLeaderIfRequested(next http.HandlerFunc) http.HandlerFunc {
	leader := s.onLeader(next)
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("of") == "leader" {
			leader(w, r)
		} else {
			next(w, r)
		}
	}
}
