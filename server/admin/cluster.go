package admin

import (
	"context"
	"net/http"

	"ticketing.example/internal/api"
	"ticketing.example/internal/replica"
)

// Cluster is this node's view of the cluster; *cluster.Node implements it. AddMember, RemoveMember and
// Transfer block until the change succeeds or fails. If they return ctx's error, the outcome is unknown.
type Cluster interface {
	Status() replica.Status
	// Init bootstraps a new cluster, and waits until it serves. The error wraps replica.ErrWaiting if it may yet do so.
	Init(ctx context.Context, force bool) error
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

func (s *Server) addClusterRoutes(routes routeTable) {
	routes["GET /cluster"] = s.handleCluster
	routes["POST /cluster/init"] = s.handleInit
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
		routes["POST /cluster/"+path] = s.onLeader(func(w http.ResponseWriter, r *http.Request) { s.handleChange(w, r, change) })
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
		writeError(w, http.StatusNotFound, "this node is not in a cluster")
		return
	}
	writeJSON(w, http.StatusOK, s.cluster.Status())
}

func (s *Server) handleChange(w http.ResponseWriter, r *http.Request, change func(context.Context, *api.ClusterChange) error) {
	if s.cluster == nil {
		writeError(w, http.StatusNotFound, "this node is not in a cluster")
		return
	}
	var body api.ClusterChange
	decoded := decodeChange(w, r, &body)
	if !decoded {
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
