package admin

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/loop"
)

// handleConnections serves GET /connections. Connections with the most queued acquires come first, then those
// with the most unread reply bytes.
func (s *Server) handleConnections(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), listTimeout)
	defer cancel()
	query := r.URL.Query()
	limit, err := intParam(query, "limit", defaultPageSize, 1, maxPageSize)
	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	onlyOld, err := strconv.ParseBool(cmp.Or(query.Get("old_secret"), "false"))
	if err != nil {
		writeError(w, http.StatusBadRequest, "old_secret must be true or false")
		return
	}
	all, err := s.source.Connections(ctx)
	notLeader := s.checkLeader()
	if err == nil && onlyOld { // clients connect to the leader, so another member's list would suggest that the secret can go
		err = notLeader
	}
	if err != nil {
		s.writeRead(w, nil, err)
		return
	}
	answer := api.Connections{Open: len(all), Connections: []api.Connection{}, OldSecret: new(0), NotLeader: notLeader != nil}
	for i := range all {
		if all[i].OldSecret {
			*answer.OldSecret++
		}
	}
	answer.TopNames = largestGroups(all, func(c *loop.Connection) api.ConnectionGroup {
		return api.ConnectionGroup{Name: cmp.Or(c.Client.Name(), c.Name), User: c.User}
	})
	answer.TopHosts = largestGroups(all, func(c *loop.Connection) api.ConnectionGroup {
		return api.ConnectionGroup{Host: c.Addr.Addr().Unmap().String()}
	})
	text := strings.ToLower(query.Get("text"))
	all = slices.DeleteFunc(all, func(c loop.LiveConnection) bool {
		return onlyOld && !c.OldSecret || !strings.Contains(strings.ToLower(c.Client.Name()+" "+c.Name+" "+c.Addr.String()), text)
	})
	answer.Matching = len(all)
	slices.SortFunc(all, func(a, b loop.LiveConnection) int {
		return cmp.Or(cmp.Compare(b.Awaits, a.Awaits), cmp.Compare(b.Unread, a.Unread), cmp.Compare(a.Number, b.Number))
	})
	now := time.Now()
	for _, c := range all[:min(limit, len(all))] {
		connection := api.Connection{
			Client: *client(&c.Connection), ClientName: c.Client.Name(), Started: c.Started, AgeSeconds: now.Sub(c.Started).Seconds(),
			Awaits: c.Awaits, Awaited: []string{}, UnreadBytes: c.Unread, OldSecret: c.OldSecret,
		}
		for _, key := range c.Awaited {
			connection.Awaited = append(connection.Awaited, escapeLabel(key))
		}
		answer.Connections = append(answer.Connections, connection)
	}
	writeJSON(w, http.StatusOK, answer)
}

const groupsShown = 5

// largestGroups counts the connections of each group, and returns the largest groups.
func largestGroups(all []loop.LiveConnection, groupOf func(*loop.Connection) api.ConnectionGroup) (groups []api.ConnectionGroup) {
	counts := map[api.ConnectionGroup]int{}
	for i := range all {
		counts[groupOf(&all[i].Connection)]++
	}
	for group, count := range counts {
		group.Connections = count
		groups = append(groups, group)
	}
	slices.SortFunc(groups, func(a, b api.ConnectionGroup) int {
		return cmp.Or(cmp.Compare(b.Connections, a.Connections), cmp.Compare(a.Name, b.Name), cmp.Compare(a.User, b.User), cmp.Compare(a.Host, b.Host))
	})
	return groups[:min(groupsShown, len(groups))]
}

// handleEndConnection closes a client's connection, if both its number and its address match the request.
func (s *Server) handleEndConnection(w http.ResponseWriter, r *http.Request) {
	var body api.EndConnection
	decoded := decodeChange(w, r, &body, "number", "address")
	if !decoded {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), changeTimeout)
	defer cancel()
	ended := false
	c, known := s.source.Connection(body.Number)
	var err error
	if known && c.Addr.String() == body.Address {
		ended, err = s.source.EndConnection(ctx, body.Number)
	}
	if err == nil && !ended {
		err = errors.New("nothing is closed: that connection is already closed")
	}
	s.withError(err).Warn("operator request to close a connection", "client", c.Addr.String(), "ended", ended, "from", r.RemoteAddr)
	code, answer := s.responseFor(err)
	writeJSON(w, code, answer)
}
