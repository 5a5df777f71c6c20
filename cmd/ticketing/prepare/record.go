package prepare

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/internal/base/files"
	"ticketing.example/internal/config/setting"
)

// record is the content of prepared.json: the state that one run of "cluster prepare" or "cluster apply" leaves
// for the next. A run generates a folder of configuration per node. Version 0.4.0 wrote only the first three fields.
type record struct {
	Format int               `json:"format"`
	Nodes  []*member         `json:"nodes"`
	Files  map[string]string `json:"files"` // hashes of the generated files as written, by path

	Revisions      []string       `json:"revisions"`              // an ID for each change of the folders
	Removals       []plan.Removal `json:"removals,omitempty"`     // pending removals of members
	Bootstrapped   bool           `json:"bootstrapped,omitempty"` // the cluster is known to exist
	HasAccessRules bool           `json:"teams,omitempty"`        // the nodes' settings include ACCESS_FILE
}

const recordFormat = 1

type member struct {
	Node
	Round int `json:"round"` // 0 for an initial member; a node added later gets a higher round than all existing ones
	// Peers is the node's CLUSTER_PEERS: the nodes that existed when it was added. Later membership changes
	// are in the Raft log, so they need no restart.
	Peers    []string `json:"peers"`
	Former   []string `json:"former,omitempty"` // earlier hosts, at which the cluster may still know the node
	MemberID string   `json:"disk,omitempty"`   // the member ID when the node was last seen in the cluster
	Unseen   bool     `json:"unseen,omitempty"` // the node replaces one of the same name (--remove), and has not been seen in the cluster yet
}

func (m *member) peerAddr() string {
	for _, peer := range m.Peers {
		if addr, ok := strings.CutPrefix(peer, m.Name+"="); ok {
			return addr
		}
	}
	return ""
}

func (r *record) find(name string) *member {
	for _, m := range r.Nodes {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// formerHosts returns the earlier hosts at which the cluster may still know a node. If the node was added again
// without --remove, that may cancel its pending removal, so the removal's host counts too.
func (r *record) formerHosts(name string) []string {
	m := r.find(name)
	hosts := slices.Clone(m.Former)
	for _, removal := range r.Removals {
		if removal.Name == name && !m.Unseen {
			hosts = append(hosts, hostOf(removal.Peer))
		}
	}
	return hosts
}

func (p *preparation) readRecord() error {
	p.record = &record{Format: recordFormat}
	data, err := os.ReadFile(p.path(recordFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err = json.Unmarshal(data, p.record); err == nil && (p.record.Format != recordFormat || slices.ContainsFunc(p.record.Nodes, isDamaged)) {
		err = errors.New("unknown format")
	}
	if err != nil {
		return inputErrorf("%s is damaged, or from a newer release: %w; restore it from a backup", p.path(recordFile), err)
	}
	return nil
}

func isDamaged(m *member) bool {
	return m == nil || len(m.Hosts) == 0 || !setting.NodeName(m.Name).Valid()
}

// Save writes the nodes' folders, the record, and last each folder's manifest, so that no node can get a
// revision that the record lacks. Each step is durable before the next.
func (r *Result) Save() error {
	if write := r.write; write != nil {
		r.write, r.undo = nil, nil
		if err := write(); err != nil {
			return err
		}
	}
	if err := r.syncFolders(); err != nil {
		return err
	}
	if err := saveJSON(filepath.Join(r.dir, recordFile), r.record, 0o600); err != nil {
		return err
	}
	if err := files.Workstation.Sync(r.dir); err != nil {
		return err
	}
	for _, f := range r.Nodes {
		if err := saveJSON(filepath.Join(r.dir, f.Name, ManifestFile), r.Bundle(f).Manifest, fileMode); err != nil {
			return err
		}
	}
	return r.syncFolders()
}

// syncFolders makes the names of all generated files durable, also those that an interrupted run has written.
func (r *Result) syncFolders() error {
	dirs := map[string]bool{r.dir: true}
	for file := range r.record.Files {
		for dir := filepath.Dir(file); dir != "."; dir = filepath.Dir(dir) {
			dirs[filepath.Join(r.dir, dir)] = true
		}
	}
	return files.Workstation.Sync(slices.Sorted(maps.Keys(dirs))...)
}

// Close rolls back the certificates that the run has issued, unless the result was saved.
func (r *Result) Close() error {
	if r.undo == nil {
		return nil
	}
	return r.undo()
}

func saveJSON(path string, value any, mode os.FileMode) error {
	data, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return err
	}
	data = append(data, '\n')
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return nil
	}
	return writeFile(path, data, mode)
}

// Bundle returns the files of a node's folder, with their manifest.
func (r *Result) Bundle(f *Folder) *Bundle {
	m := Manifest{Revisions: r.record.Revisions, Bootstrapped: r.record.Bootstrapped, Names: slices.Sorted(maps.Keys(f.files))}
	for _, other := range r.Nodes {
		if other != f {
			m.Others = append(m.Others, other.PeerAddr)
		}
	}
	return &Bundle{m, f.files}
}

// Wanted returns the cluster that the directory describes.
func (r *Result) Wanted() plan.Wanted {
	w := plan.Wanted{Removals: r.record.Removals, Revisions: r.record.Revisions, Bootstrapped: r.record.Bootstrapped}
	for _, f := range r.Nodes {
		n := r.Bundle(f).Node()
		n.MayStay = !r.record.find(f.Name).Unseen
		w.Nodes = append(w.Nodes, n)
	}
	slices.SortFunc(w.Nodes, func(a, b plan.Node) int { return strings.Compare(a.Name, b.Name) })
	return w
}

// Remember saves the facts that "cluster apply" has learned from the nodes.
func (r *Result) Remember(facts plan.Facts) error {
	r.record.Bootstrapped, r.record.Removals = facts.Bootstrapped, facts.Removals
	for _, seen := range facts.Members {
		m := r.record.find(seen.Name)
		m.MemberID = seen.ID
		m.Unseen = false
		m.Former = nil
		if host := hostOf(seen.Peer); host != m.Hosts[0] {
			m.Former = []string{host}
		}
	}
	return r.Save()
}

// IsPrepared reports whether a run has completed in a directory.
func IsPrepared(dir string) (bool, error) {
	if dir == "" {
		return false, nil
	}
	return files.Exists(filepath.Join(dir, recordFile))
}
