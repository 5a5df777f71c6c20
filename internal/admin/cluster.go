package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/internal/admin/api"
	"ticketing.example/internal/printable"
	"ticketing.example/loop"
)

// Cluster is this node's view of the cluster; *cluster.Node implements it. AddMember, RemoveMember and
// Transfer block until the change succeeds or fails. If they return ctx's error, the outcome is unknown.
type Cluster interface {
	Status() replica.Status
	// AddMember adds a node as a learner, which gets a vote once it has caught up.
	AddMember(ctx context.Context, name, peer, client string) error
	// RemoveMember removes a member permanently.
	RemoveMember(ctx context.Context, name string) error
	// Transfer transfers leadership to a node, or to the best suited one if name is empty.
	Transfer(ctx context.Context, name string) error
	// AskLeader forwards a request to the leader. The error wraps replica.ErrNotLeader if no other node is
	// the leader.
	AskLeader(ctx context.Context, method, path string, body []byte) (code int, answer []byte, err error)
	// AskMember sends a GET request to another member.
	AskMember(ctx context.Context, name, path string) (code int, answer []byte, err error)
}

// changeTimeout limits how long a handler waits for a change. It is below writeTimeout.
const changeTimeout = 8 * time.Second

const maxChangeBytes = 4 << 10

func (s *Server) addClusterRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /cluster", s.handleCluster)
	for path, change := range map[string]func(context.Context, *api.ClusterChange) error{
		"add": func(ctx context.Context, c *api.ClusterChange) error {
			if s.cluster.Status().Leader == "" { // AddMember would refuse by a list of members that may be outdated
				return replica.ErrNotLeader
			}
			return s.cluster.AddMember(ctx, c.Name, c.Peer, c.Client)
		},
		"remove":   func(ctx context.Context, c *api.ClusterChange) error { return s.cluster.RemoveMember(ctx, c.Name) },
		"transfer": func(ctx context.Context, c *api.ClusterChange) error { return s.cluster.Transfer(ctx, c.Name) },
	} {
		mux.HandleFunc("POST /cluster/"+path, s.onLeader(func(w http.ResponseWriter, r *http.Request) { s.handleChange(w, r, change) }))
	}
}

// clusterNotReady says why this node cannot take part in a quorum; empty if it can, or is a single node.
func (s *Server) clusterNotReady() string {
	if s.cluster == nil {
		return ""
	}
	status := s.cluster.Status()
	if status.NotReady == "" && status.Leader == "" {
		return "no leader is known"
	}
	return status.NotReady
}

func (s *Server) handleCluster(w http.ResponseWriter, _ *http.Request) {
	if s.cluster == nil {
		writeJSON(w, http.StatusNotFound, api.ClusterAnswer{Error: "this node is not in a cluster"})
		return
	}
	writeJSON(w, http.StatusOK, s.cluster.Status())
}

func (s *Server) handleChange(w http.ResponseWriter, r *http.Request, change func(context.Context, *api.ClusterChange) error) {
	code, why := s.refuseChange(r)
	var body api.ClusterChange
	switch {
	case code != 0:
	case s.cluster == nil:
		code, why = http.StatusNotFound, "this node is not in a cluster"
	default:
		if err := readChange(r, &body); err != nil {
			code, why = http.StatusBadRequest, err.Error()
		}
	}
	if code != 0 {
		writeJSON(w, code, api.ClusterAnswer{Error: why})
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), changeTimeout)
	defer cancel()
	err := change(ctx, &body)
	s.withError(err).Info("cluster change", "change", r.URL.Path, "name", body.Name, "peer", body.Peer, "client", body.Client,
		"from", r.RemoteAddr)
	code, answer := s.responseFor(err)
	writeJSON(w, code, answer)
}

// withError returns a logger that adds err to its messages, if there is one.
func (s *Server) withError(err error) *slog.Logger {
	if err == nil {
		return s.log
	}
	return s.log.With("error", err)
}

// readChange decodes the JSON body of a POST request, and rejects unknown fields.
func readChange(r *http.Request, into any) error {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxChangeBytes+1))
	if err != nil {
		return fmt.Errorf("reading the body: %w", err)
	}
	if len(body) > maxChangeBytes {
		return fmt.Errorf("the body has more than %d bytes", maxChangeBytes)
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(into); err != nil {
		return fmt.Errorf("invalid request body: %w", err)
	}
	return nil
}

// responseFor maps the result of a change, or of a leader-only query, to an HTTP status and body.
func (s *Server) responseFor(err error) (int, api.ClusterAnswer) {
	switch {
	case err == nil:
		return http.StatusOK, api.ClusterAnswer{}
	case errors.Is(err, replica.ErrNotLeader):
		var status replica.Status
		if s.cluster != nil {
			status = s.cluster.Status()
		}
		return http.StatusConflict, api.ClusterAnswer{
			Error: err.Error(), NotLeader: true, Leader: status.Leader, LeaderClient: status.LeaderClient,
		}
	case errors.Is(err, loop.ErrUnknown):
		return http.StatusGatewayTimeout, api.ClusterAnswer{Error: err.Error(), Unknown: true}
	case errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled):
		return http.StatusGatewayTimeout, api.ClusterAnswer{
			Error: "the change may have been made, or may still be made: look at the status", Unknown: true,
		}
	}
	return http.StatusConflict, api.ClusterAnswer{Error: err.Error()}
}

func writeJSON(w http.ResponseWriter, code int, v any) {
	body, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		panic(err) // the types hold nothing that cannot be encoded
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	w.WriteHeader(code)
	w.Write(append(printable.JSON(body), '\n'))
}
