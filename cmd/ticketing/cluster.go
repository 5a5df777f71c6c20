package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"ticketing.example/cluster/replica"
	"ticketing.example/internal/admin/api"
	"ticketing.example/internal/credentials"
	"ticketing.example/internal/setting"
)

// clusterCmd groups the commands that show and change a cluster, mostly through its nodes' admin endpoints.
type clusterCmd struct {
	Status   clusterStatusCmd   `cmd:"" help:"Show cluster status."`
	Add      clusterAddCmd      `cmd:"" help:"Add a member; then start it with CLUSTER_JOIN=true."`
	Remove   clusterRemoveCmd   `cmd:"" help:"Remove a member permanently."`
	Transfer clusterTransferCmd `cmd:"" help:"Transfer leadership to another node."`
	Prepare  clusterPrepareCmd  `cmd:"" help:"Write the settings, certificates and secrets of all nodes, or update them."`
	Apply    clusterApplyCmd    `cmd:"" help:"Make the nodes match the directory of cluster prepare, over ssh."`
	clusterDataCommands
}

// nodesFlags list the admin endpoints to query. A node forwards a request that only the leader can answer.
type nodesFlags struct {
	AdminAddr setting.Servers `env:"ADMIN_ADDR" default:"127.0.0.1:5280" range:"host:port, or a comma-separated list without duplicates" placeholder:"HOST:PORT,..." help:"Admin endpoints, tried in order."`
	tokenFlag
}

// tokenFlag is embedded in every command that calls an admin endpoint.
type tokenFlag struct {
	AdminTokenFile setting.Text `env:"ADMIN_TOKEN_FILE" range:"a file with the token" placeholder:"FILE" help:"Admin token file. Needed for changes from other hosts, and always with ADMIN_REQUIRE_TOKEN."`
}

// readToken returns the admin token for a read-only request. It ignores errors: reads usually need no token,
// and the file may be readable only by the server.
func (f *tokenFlag) readToken() []byte {
	token, _ := credentials.AdminToken(f.AdminTokenFile)
	return token
}

type clusterStatusCmd struct {
	nodesFlags
	JSON bool `name:"json" help:"Print JSON, one object per node."`
}

type clusterAddCmd struct {
	nodesFlags
	Name   setting.NodeName `arg:"" range:"1 to 64 letters, digits and . _ -" help:"Its CLUSTER_NODE_ID."`
	Peer   setting.HostPort `required:"" range:"host:port" placeholder:"HOST:PORT" help:"Peer address, as in CLUSTER_PEERS."`
	Client setting.HostPort `required:"" range:"host:port" placeholder:"HOST:PORT" help:"Client address, as in CLUSTER_ADVERTISE_CLIENT."`
}

type clusterRemoveCmd struct {
	nodesFlags
	Name setting.NodeName `arg:"" range:"1 to 64 letters, digits and . _ -" help:"Its CLUSTER_NODE_ID."`
}

type clusterTransferCmd struct {
	nodesFlags
	Name *setting.NodeName `arg:"" optional:"" range:"1 to 64 letters, digits and . _ -" help:"CLUSTER_NODE_ID of the new leader. Default: the best candidate."`
}

// statusTimeout bounds a status request. A node whose disk hangs takes 1 s to answer.
const statusTimeout = 3 * time.Second

// Run shows the cluster as each node sees it, in the order in which the nodes are named. If a
// node does not answer, the command shows the others and fails.
func (c *clusterStatusCmd) Run(ctx context.Context, p *process) error {
	addrs := c.AdminAddr.List()
	var failed error
	for i, answer := range queryNodes(ctx, addrs, c.readToken(), statusTimeout) {
		if answer.err != nil {
			failed = &exitError{exitNoSession, fmt.Errorf("cluster status of %s: %w", addrs[i], withAdminAddrHint(answer.err))}
			if len(addrs) > 1 {
				p.printError(failed)
				failed = silentExit(exitNoSession) // already printed
			}
			continue
		}
		var err error
		if c.JSON {
			err = writeJSON(p.stdout, answer.body)
		} else {
			if i > 0 {
				fmt.Fprintln(p.stdout)
			}
			err = writeCluster(p.stdout, &answer.status)
		}
		if err != nil {
			return err
		}
	}
	return failed
}

// statusResponse is one node's response to GET /cluster.
type statusResponse struct {
	body   []byte
	status replica.Status
	err    error
}

// queryNodes requests the status of all nodes concurrently. The results are in the order of addrs.
func queryNodes(ctx context.Context, addrs []string, token []byte, timeout time.Duration) []statusResponse {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no answer within %v", timeout))
	defer cancel()
	all := make([]statusResponse, len(addrs))
	var queries sync.WaitGroup
	for i, addr := range addrs {
		queries.Go(func() {
			answer := &all[i]
			answer.body, answer.err = api.Do(ctx, addr, token, http.MethodGet, "/cluster", nil)
			if answer.err == nil && (json.Unmarshal(answer.body, &answer.status) != nil || answer.status.Node == "") {
				answer.err = errNotTicketingNode
			}
		})
	}
	queries.Wait()
	return all
}

// Run adds a member.
func (c *clusterAddCmd) Run(ctx context.Context, p *process) error {
	for _, f := range []struct {
		name string
		addr setting.HostPort
	}{{"--peer", c.Peer}, {"--client", c.Client}} {
		if !f.addr.Connectable() {
			return setting.Refuse(f.name, string(f.addr), "must be a host:port that others can connect to")
		}
	}
	err := c.change(ctx, "add", &api.ClusterChange{Name: string(c.Name), Peer: string(c.Peer), Client: string(c.Client)})
	if err != nil {
		return err
	}
	text := fmt.Sprintf("%s is a member; start it with CLUSTER_JOIN=true. It votes when it has caught up.\n", c.Name)
	if only := c.onlyOtherMember(ctx); only != "" {
		text += fmt.Sprintf("Set CLUSTER_JOIN=true on %s too: otherwise it bootstraps a second cluster if it ever starts without its data.\n", only)
	}
	_, err = io.WriteString(p.stdout, text)
	return err
}

// onlyOtherMember returns the name of the only member besides the new one. It returns "" if there are more,
// or no node answers.
func (c *clusterAddCmd) onlyOtherMember(ctx context.Context) string {
	for _, answer := range queryNodes(ctx, c.AdminAddr.List(), c.readToken(), statusTimeout) {
		others := slices.DeleteFunc(answer.status.Members, func(m replica.Member) bool { return m.Name == string(c.Name) })
		if len(others) == 1 {
			return others[0].Name
		}
	}
	return ""
}

// Run removes a member.
func (c *clusterRemoveCmd) Run(ctx context.Context, p *process) error {
	err := c.change(ctx, "remove", &api.ClusterChange{Name: string(c.Name)})
	if err == nil {
		_, err = fmt.Fprintf(p.stdout, "%s is not a member any more; stop it, and never start it again with the same CLUSTER_DATA_DIR.\n", c.Name)
	}
	return err
}

// Run transfers leadership.
func (c *clusterTransferCmd) Run(ctx context.Context, p *process) error {
	var to api.ClusterChange
	if c.Name != nil {
		to.Name = string(*c.Name)
	}
	err := c.change(ctx, "transfer", &to)
	switch {
	case err != nil:
	case to.Name != "": // the named node may already have been the leader
		_, err = fmt.Fprintf(p.stdout, "%s leads.\n", to.Name)
	default:
		_, err = fmt.Fprintln(p.stdout, "leadership transferred.")
	}
	return err
}

const (
	// A change is retried while no node knows a leader. Leadership may move at any time, and always does when
	// the leader itself is being removed.
	maxLeaderAttempts = 5
	leaderRetryDelay  = 300 * time.Millisecond
)

// change sends the request /cluster/<what> to the leader.
func (f *nodesFlags) change(ctx context.Context, what string, body *api.ClusterChange) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	token, err := credentials.AdminToken(f.AdminTokenFile)
	if err != nil {
		return err
	}
	for attempt := 1; ; attempt++ {
		_, err := api.DoOnLeader(ctx, f.AdminAddr.List(), token, http.MethodPost, "/cluster/"+what, data)
		var refused *api.Refusal
		if !errors.As(err, &refused) || !refused.NotLeader || attempt == maxLeaderAttempts {
			return adminFailed("cluster "+what, err)
		}
		time.Sleep(leaderRetryDelay)
	}
}

// errNotTicketingNode means that some other program answered at the admin address.
var errNotTicketingNode = errors.New("the answer is not that of a ticketing node")

// adminFailed adds the failed request to the error of an admin endpoint, and chooses the exit code.
func adminFailed(what string, err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("%s: %w", what, withAdminAddrHint(err))
	var refused *api.Refusal
	switch {
	case !errors.As(err, &refused):
		return &exitError{exitNoSession, err}
	case refused.Unknown:
		return &exitError{exitIndeterminate, err}
	}
	return err
}

// writeCluster writes what a node knows of its cluster as tables.
func writeCluster(out io.Writer, s *replica.Status) error {
	var text bytes.Buffer
	what := "knows no leader"
	switch {
	case s.Serving:
		what = "leads"
	case s.Leader == s.Node && s.Leader != "":
		what = "is the leader, and does not serve yet"
	case s.Leader != "":
		what = "follows " + s.Leader
	}
	fmt.Fprintln(&text, oneLine(fmt.Sprintf("cluster %s: %s %s, term %d", s.Cluster, s.Node, what, s.Term)))
	if took := commitSeconds(s); took > 0 {
		fmt.Fprintf(&text, "commit time: %s (mean of the last 10 s)\n", millis(took))
	}
	table(&text, func(row func(cells ...any)) {
		row("COMMIT INDEX", "APPLIED", "SNAPSHOT", "KEYS", "LAST TOKEN", "PROPOSALS", "ELECTIONS WON", "LEADERS SEEN")
		row(s.Commit, s.Applied, s.SnapshotIndex, s.Keys, s.Token, s.Counts.Proposals, s.Counts.Elections, s.Counts.Leaders)
	})
	table(&text, func(row func(cells ...any)) {
		row("MEMBER", "ROLE", "PEER", "CLIENTS", "LAST ANSWER", "ENTRIES BEHIND", "DISK WRITE", "DISK FREE", "ROUND TRIP", "CPU WAIT")
		for i := range s.Members {
			m := &s.Members[i]
			role := roleOf(m, s)
			h := m.Health
			if h == nil {
				row(m.Name, role, m.Peer, m.Client, "never", "-", "-", "-", "-", "-")
				continue
			}
			answer, write, free, trip, cpu := "now", "-", "-", "-", "-"
			if !answers(m) {
				answer = seconds(h.SilentSeconds) + " ago"
			}
			if h.WriteSeconds > 0 {
				write = millis(h.WriteSeconds)
			}
			if cell, _ := describeDiskFault(m); cell != "" { // the median has only writes that have finished
				write = cell
			}
			if h.DiskSize > 0 {
				free = fmt.Sprintf("%.1f GB, %d %%", float64(h.DiskFree)/1e9, h.DiskFree*100/h.DiskSize)
			}
			if h.RoundTripSeconds > 0 {
				trip = millis(h.RoundTripSeconds)
			}
			if h.CPUWaitSeconds != nil {
				cpu = millis(*h.CPUWaitSeconds)
			}
			row(m.Name, role, m.Peer, m.Client, answer, h.Behind, write, free, trip, cpu)
		}
	})
	var slots []string
	for _, m := range s.Members {
		if m.Slot != nil {
			slots = append(slots, fmt.Sprintf("%s=%d", m.Name, *m.Slot))
		}
	}
	if slots != nil {
		fmt.Fprintf(&text, "\nprotocol 3 slots: %s\n", oneLine(strings.Join(slots, " ")))
	}
	if names := withoutDiskReport(s); len(names) > 0 {
		fmt.Fprintf(&text, "\nunknown whether the disk hangs, because an older release does not report that: %s\n", oneLine(strings.Join(names, ", ")))
	}
	for _, line := range clusterWarnings(s) {
		fmt.Fprintf(&text, "\n%s\n", oneLine(line))
	}
	_, err := out.Write(text.Bytes())
	return err
}

// describeDiskFault returns a member's DISK WRITE and its warning, or nothing if its disk has no known fault.
func describeDiskFault(m *replica.Member) (cell, warning string) {
	h := m.Health
	if h == nil || h.WritingSeconds == nil || h.StallSeconds == nil || h.SnapshotSeconds == nil {
		return "", ""
	}
	const cure = "; check the disk of its CLUSTER_DATA_DIR"
	switch h.DiskFault {
	case "hung":
		age := seconds(*h.WritingSeconds)
		return "hung for " + age, "the disk of " + m.Name + " hangs: a log write has been in flight for " + age + cure
	case "slow":
		age := seconds(*h.StallSeconds)
		return "slow for " + age, "the disk of " + m.Name + " is slow: for " + age + ", log writes have taken 1 s or more" + cure
	case "snapshot_hung":
		age := seconds(*h.SnapshotSeconds)
		return "snapshot hung for " + age, "a snapshot of " + m.Name + " hangs: it has been in flight for " + age + ", and the log grows in memory and on disk" + cure
	}
	return "", ""
}

// withoutDiskReport returns the members that answer, but do not report their writes in flight. It returns none if the
// node of s is that old itself, because that node passes on no member's report.
func withoutDiskReport(s *replica.Status) (names []string) {
	for _, m := range s.Members {
		if !answers(&m) || m.Health.WritingSeconds != nil {
			continue
		}
		if m.Name == s.Node {
			return nil
		}
		names = append(names, m.Name)
	}
	return names
}

// answers reports whether a member answers the node's health checks, which come twice a second.
func answers(m *replica.Member) bool { return m.Health != nil && m.Health.SilentSeconds < 2 }

// roleOf returns a member's role as far as the node of s knows it. A silent voter may be down, or may lead behind a
// network partition.
func roleOf(m *replica.Member, s *replica.Status) string {
	switch {
	case m.Name == s.Leader:
		return "leader"
	case m.ID == "": // added, but not joined yet
		return "awaited"
	case !m.Voter:
		return "learner"
	case !answers(m):
		return "unknown"
	}
	return "follower"
}

// commitSeconds returns the leader's recent commit time, or 0 if that is unknown.
func commitSeconds(s *replica.Status) float64 {
	for _, m := range s.Members {
		if m.Name == s.Leader && m.Health != nil {
			return m.Health.CommitSeconds
		}
	}
	return 0
}

func millis(seconds float64) string { return fmt.Sprintf("%.1f ms", seconds*1000) }

// The dashboard and the alerts have the same thresholds.
const (
	slowCommitSeconds  = 0.1
	longCPUWaitSeconds = 0.02
)

// clusterWarnings lists what an operator should act on.
func clusterWarnings(s *replica.Status) (lines []string) {
	lines = slices.Clone(s.CertificateWarnings) // first, because an expired certificate can be why the quorum is lost
	for _, m := range s.Members {
		if _, warning := describeDiskFault(&m); warning != "" {
			lines = append(lines, warning)
		}
	}
	switch {
	case s.QuorumLost && len(s.CertificateWarnings) > 0:
		lines = append(lines, "quorum lost: start the missing nodes or repair the network; but first correct the certificates above, because the other nodes may be serving without this one")
	case s.QuorumLost:
		lines = append(lines, "quorum lost: start the missing nodes or repair the network; if their data is gone for good, run `ticketing cluster recover`")
	case len(s.Members) == 0 && s.Leader == "":
		lines = append(lines, "no cluster yet: a new one bootstraps once every node of CLUSTER_PEERS is reachable, and a joining node needs a running member; see the log")
	case s.NotReady != "" && s.Leader != "":
		lines = append(lines, "not ready: "+s.NotReady)
	}
	if s.PauseSeconds > 0 {
		lines = append(lines, "no key is granted for "+seconds(s.PauseSeconds)+", because clients may hold locks from before the recovery; `ticketing resume` cancels the pause")
	}
	for _, mismatch := range s.Mismatches {
		lines = append(lines, "settings mismatch: "+mismatch)
	}
	if took := commitSeconds(s); took > slowCommitSeconds {
		lines = append(lines, "slow commits: each grant waits "+millis(took)+" or more; see CPU WAIT, then DISK WRITE and ROUND TRIP in `ticketing cluster status`")
	}
	for _, m := range s.Members {
		if h := m.Health; h != nil && h.CPUWaitSeconds != nil && *h.CPUWaitSeconds > longCPUWaitSeconds {
			lines = append(lines, m.Name+" is short of CPU, which can also make its disk and network look slow: raise its CPU limit, or move other work off its host")
		}
		if m.Unfit != "" {
			lines = append(lines, m.Name+" does not serve clients: "+m.Unfit)
		}
		if m.ReloadError != "" {
			lines = append(lines, reloadWarning(m.Name, m.ReloadError))
		}
	}
	return lines
}

func reloadWarning(node, why string) string {
	return "reload failed on " + node + ", so previous secrets, rules or certificates are still in use: " + why
}
