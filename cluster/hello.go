package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/internal/storage"
	"ticketing.example/cluster/internal/transport"
	"ticketing.example/cluster/replica"
	"ticketing.example/cluster/state"
	"ticketing.example/internal/credentials"
	"ticketing.example/internal/sys"
)

// Nodes ask each other who they are: often, so that an answer also shows that the other can be reached.

const (
	helloPath = "/ticketing/hello"
	maxHello  = 64 << 10

	redialInterval = 30 * time.Second // so that a bad certificate shows before a wire needs it
)

// hello is what a node says of itself.
type hello struct {
	Cluster          string `json:"cluster"`
	Node             string `json:"node"`
	ID               uint64 `json:"id,string"`
	Peer             string `json:"peer"`
	Client           string `json:"client"`
	Peers            string `json:"peers"` // CLUSTER_PEERS
	Empty            bool   `json:"empty"` // it has no data of any cluster
	ForceBootstrap   bool   `json:"found"` // CLUSTER_FOUND
	CheckingDisk     bool   `json:"waits"` // it asks how far its own disk must be
	Term             uint64 `json:"term"`  // that its disk was in when it started
	SupportsPeerConn bool   `json:"wire"`  // it understands wires

	Format     int               `json:"format,omitempty"` // the highest record format that it can apply
	Settings   *replica.Settings `json:"settings,omitempty"`
	Slot       *uint8            `json:"slot,omitempty"`
	SlotChosen bool              `json:"slot_chosen,omitempty"` // by maybeChooseSlot
	FirstToken uint64            `json:"first_token,string"`
	Started    int64             `json:"started,string"` // tells its processes apart

	Supersedes  []uint64 `json:"supersedes,omitempty"`   // as in storage.Notes
	NoBootstrap string   `json:"no_bootstrap,omitempty"` // as in Node
	ReloadError string   `json:"reload_error,omitempty"` // see ReportReload

	SecretShare []byte                `json:"secret_share,omitempty"` // of secrets
	secrets     *credentials.Comparer // not sent

	Sync    time.Duration  `json:"sync"`              // how long its disk takes for a write, as a rule
	Stalls  bool           `json:"stalls,omitempty"`  // its disk has stalled lately
	Stalled *time.Duration `json:"stalled,omitempty"` // for how long within stallWindow; nil up to release 0.4.0
	Disk    diskSpace      `json:"disk"`
}

func (h *hello) isLegacy() bool { return h.Format == 0 }

// helloAnswer is what the other says to that.
type helloAnswer struct {
	hello
	Refused   string         `json:"refused,omitempty"` // why, and what to do
	Final     bool           `json:"final,omitempty"`   // a node without data must stop
	Applied   uint64         `json:"applied"`
	Members   []state.Member `json:"members"`
	MembersAt uint64         `json:"members_at"` // the entry that they are of: Applied may be later
	Seen      core.Position  `json:"seen"`       // how far the disk of the node that asks is at least

	Traits map[uint64]storage.Traits `json:"traits,omitempty"` // of the members

	SecretProof   []byte `json:"secret_proof,omitempty"` // for the SecretShare of the member that asks
	secretsDiffer bool   // not sent: ask has found that the proof differs from its own

	Connected  []uint64              `json:"wired,omitempty"`      // members that it has a wire to
	Reaches    map[string]netip.Addr `json:"reaches,omitempty"`    // where it reaches peers that have a DNS name
	Unresolved bool                  `json:"unresolved,omitempty"` // its DNS does not lead to the node that asks
}

// hasMember reports whether a disk is a member, as far as the answering node knows.
func (a *helloAnswer) hasMember(id uint64) bool { return (&view{Members: a.Members}).isMember(id) }

func (n *Node) hello() hello {
	secrets := n.secrets.Load()
	return hello{
		Cluster: n.cfg.Cluster, Node: n.cfg.Node, ID: n.id, Peer: n.cfg.peerAddr(), Client: n.cfg.Client,
		Peers: n.cfg.peersText(), Empty: len(n.view.Load().Members) == 0, ForceBootstrap: n.cfg.Found,
		CheckingDisk: n.checkingDisk.Load(), Term: n.startPosition.Term, SupportsPeerConn: true, Sync: time.Duration(n.meter.medianSync.Load()), Disk: *n.space.Load(),
		FirstToken: n.cfg.FirstToken, Format: ownFormat, Slot: new(n.Slot()), Settings: n.settings(), Started: n.started.UnixNano(),
		SlotChosen: n.configuredSlot() == NoSlot, Supersedes: n.peers.Load().supersedes, NoBootstrap: n.noBootstrap,
		SecretShare: secrets.Share(), secrets: secrets, ReloadError: n.reloadError(), Stalls: n.writing.stalledRecently(),
		Stalled: new(n.writing.history().total(time.Now())),
	}
}

// handleHello answers another node.
func (n *Node) handleHello(w http.ResponseWriter, r *http.Request) {
	var h hello
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxHello)).Decode(&h); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	n.stopIfSuperseded(&h)
	v := n.view.Load()
	a := helloAnswer{hello: n.hello(), Applied: n.meter.applied.Load(), Members: v.Members, MembersAt: v.Index, Traits: n.peers.Load().traits(v.isMember)}
	if n.mayConnect(h.ID) {
		n.noteTraits(&h)
	}
	if m, ok := v.member(h.ID); ok {
		a.SecretProof = a.secrets.Proof(h.SecretShare)
		n.exchangeAddresses(v, m, &h, r.RemoteAddr, &a)
	}
	switch {
	case h.Cluster != n.cfg.Cluster:
		a.Refused = fmt.Sprintf("CLUSTER_NAME=%q, but node %s is of cluster %q", h.Cluster, n.cfg.Node, n.cfg.Cluster)
	case slices.Contains(a.Supersedes, h.ID):
		a.Refused, a.Final = errSuperseded("CLUSTER_DATA_DIR", n.cfg.Node).Error(), true
	case v.Role == core.Leading: // it has applied all that was agreed on before
		a.Refused, a.Final = n.admit(v, &h)
	}
	if h.CheckingDisk {
		if err := n.do(r.Context(), func(c *core.Core) error { a.Seen = c.Seen(h.ID, h.Term); return nil }); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(a) // the other asks again
}

// exchangeAddresses notes where a member asks from, and tells it where the others are. So nodes
// with new addresses find each other while DNS still has the old ones.
func (n *Node) exchangeAddresses(v *view, m state.Member, h *hello, from string, a *helloAnswer) {
	book := n.links.book
	if source, err := netip.ParseAddrPort(from); err == nil {
		book.ConnectedFrom(m.Peer, source.Addr().Unmap())
	}
	a.Reaches = book.Working()
	a.Unresolved = !transport.IsLiteral(m.Peer) && (n.peers.Load().named(m.Name).Started != h.Started || !book.InDNS(m.Peer))
	for _, id := range v.Voters {
		if n.isConnected(id) {
			a.Connected = append(a.Connected, id)
		}
	}
}

// helloClient returns a client for one peer that keeps its connection. A host that has vanished is
// noticed as soon as by a new connection.
func (l *links) helloClient() *http.Client {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := l.book.Dial(ctx, network, addr)
		if tcp, ok := conn.(*net.TCPConn); ok {
			if raw, err := tcp.SyscallConn(); err == nil {
				_ = sys.SetUserTimeout(raw, dialTimeout) // else tcpUserTimeout stays
			}
		}
		return conn, err
	}
	return &http.Client{Timeout: l.client.Timeout, Transport: &http.Transport{
		TLSClientConfig: l.tls, TLSHandshakeTimeout: upgradeTimeout, DialContext: dial, MaxIdleConnsPerHost: 1, IdleConnTimeout: unreachableAfter,
	}}
}

// maybeRedial has the next hello use a new connection, unless all is well with the peer. Only dialing
// tries other addresses, asks DNS and checks certificates.
func (l *links) maybeRedial(p *peer) {
	id, addr := p.member.ID, p.member.Peer
	steady := l.infoOf(p).ID == id && l.node.isConnected(id) && (transport.IsLiteral(addr) || l.book.InDNS(addr))
	if !steady || time.Since(p.lastRedial) > redialInterval {
		p.client.CloseIdleConnections()
		p.lastRedial = time.Now()
	}
}

// sendHello asks one node.
func sendHello(ctx context.Context, client *http.Client, base string, h hello) (a helloAnswer, err error) {
	body, err := json.Marshal(h)
	if err != nil {
		return a, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, base+helloPath, bytes.NewReader(body))
	if err != nil {
		return a, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return a, fmt.Errorf("answered %s", resp.Status)
	}
	if body, err = io.ReadAll(io.LimitReader(resp.Body, maxHello)); err == nil { // to its end, to keep the connection
		err = json.Unmarshal(body, &a)
	}
	a.secretsDiffer = a.SecretProof != nil && !bytes.Equal(a.SecretProof, h.secrets.Proof(a.SecretShare))
	return a, err
}
