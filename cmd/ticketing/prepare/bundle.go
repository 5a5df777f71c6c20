package prepare

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/cmd/ticketing/certs"
)

const (
	// ManifestFile describes a node's folder, the files that "cluster prepare" writes for it. It is not installed.
	ManifestFile = "manifest.json"
	// InstalledFile is the file in Etc where a node records what was installed.
	InstalledFile = "installed.json"
)

// Manifest is what a node must know about the configuration directory that its folder came from.
type Manifest struct {
	Revisions    []string `json:"revisions"`    // an ID for each change, oldest first
	Bootstrapped bool     `json:"bootstrapped"` // the cluster is known to exist
	Others       []string `json:"others"`       // the peer addresses of the other nodes
	Names        []string `json:"files"`
}

// Bundle is a node's folder in memory: the files to install on that node, and their manifest.
type Bundle struct {
	Manifest Manifest          `json:"manifest"`
	Files    map[string][]byte `json:"files"` // keyed by path relative to Etc
}

// ReadBundle reads a copy of a node's folder.
func ReadBundle(dir string) (*Bundle, error) {
	b := &Bundle{Files: map[string][]byte{}}
	data, err := os.ReadFile(filepath.Join(dir, ManifestFile))
	if err == nil {
		err = json.Unmarshal(data, &b.Manifest)
	}
	if err != nil {
		return nil, inputErrorf("%s must be a node's folder, such as prod/n1, that this release's cluster prepare has written or updated: %w", dir, err)
	}
	for _, name := range b.Manifest.Names {
		if b.Files[name], err = os.ReadFile(filepath.Join(dir, name)); err != nil {
			return nil, inputErrorf("the folder is incomplete: %w", err)
		}
	}
	if err := b.Validate(); err != nil {
		return nil, inputErrorf("%s: %w", dir, err)
	}
	return b, nil
}

// Validate rejects a bundle that "cluster prepare" cannot have written.
func (b *Bundle) Validate() error {
	for name := range b.Files {
		if !filepath.IsLocal(name) || name == InstalledFile {
			return fmt.Errorf("%q cannot be installed in %s", name, Etc)
		}
	}
	if b.Settings()["CLUSTER_NODE_ID"] == "" || len(b.Manifest.Revisions) == 0 {
		return errors.New("not a node's folder: it needs a revision, and CLUSTER_NODE_ID in " + EnvFile)
	}
	return nil
}

func (b *Bundle) Settings() Settings { return ParseSettings(b.Files[EnvFile]) }

// Joining returns a copy whose node cannot bootstrap a cluster.
func (b *Bundle) Joining() *Bundle {
	files := maps.Clone(b.Files)
	files[EnvFile] = WithJoin(files[EnvFile])
	return &Bundle{b.Manifest, files}
}

// WithJoin adds CLUSTER_JOIN to an environment file that could bootstrap a cluster.
func WithJoin(text []byte) []byte {
	if !ParseSettings(text).Bootstraps() {
		return text
	}
	return fmt.Appendf(nil, "%s\n# The cluster exists: without data, this node must wait for it.\n%s=true\n", text, plan.Join)
}

// Bootstraps reports whether a node with these settings and no data would bootstrap a cluster.
func (s Settings) Bootstraps() bool {
	joins, _ := strconv.ParseBool(s[plan.Join])
	return s["CLUSTER_NODE_ID"] != "" && !joins
}

// Node describes the bundle's node for the planner.
func (b *Bundle) Node() plan.Node {
	s := b.Settings()
	n := plan.Node{Name: s["CLUSTER_NODE_ID"], Client: s["CLUSTER_ADVERTISE_CLIENT"], TakesSlot: s["V3_ADDR"] != "" && s["V3_SLOT"] == ""}
	for _, variable := range []string{"TLS_CERT_FILE", "CLUSTER_TLS_CERT_FILE"} {
		if name := strings.TrimPrefix(s[variable], Etc+"/"); certs.HasExpired(b.Files[name]) {
			n.Expired = name
		}
	}
	for peer := range strings.SplitSeq(s["CLUSTER_PEERS"], ",") {
		name, addr, _ := strings.Cut(peer, "=")
		if name == n.Name {
			n.Peer = addr
		}
		if s.Bootstraps() {
			n.InitialMembers = append(n.InitialMembers, name)
		}
	}
	return n
}
