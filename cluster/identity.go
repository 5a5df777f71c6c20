package cluster

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"

	"github.com/cespare/xxhash/v2"
)

// identity is who the data in a directory belongs to. It is the metadata of the
// log, so it is there exactly if the log is.
type identity struct {
	Version int    `json:"version"`
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
	// ID is random, made with the directory, and the ID of the node in Raft. So a
	// vote belongs to a disk and not to a name: what a node promised before it lost
	// its disk is never taken for a promise of the node that comes back.
	ID uint64 `json:"id,string"`
	// Slot is kept, because CLUSTER_PEERS may change. Nil in data of earlier releases.
	Slot *uint8 `json:"slot,omitempty"`
}

const identityVersion = 2

func newIdentity(cfg *Config) identity {
	var random [8]byte
	rand.Read(random[:])
	return identity{identityVersion, cfg.Cluster, cfg.Node, usable(binary.BigEndian.Uint64(random[:])), new(cfg.foundingSlot())}
}

// usable avoids the few IDs that mean something to raft.
func usable(id uint64) uint64 {
	if id == 0 || id > ^uint64(15) {
		return 1
	}
	return id
}

// clusterID is what the connections between nodes are checked by at first.
func clusterID(name string) uint64 { return usable(xxhash.Sum64String("cluster " + name)) }

// readIdentity reads the metadata of a log, and holds it against the settings.
func readIdentity(data []byte, cfg *Config) (id identity, err error) {
	if err := json.Unmarshal(data, &id); err != nil {
		return id, fmt.Errorf("the log in %s has no node identity: %w: %s", cfg.Dir, err, startAnew)
	}
	switch {
	case id.Version != identityVersion:
		return id, fmt.Errorf("the data in %s is of version %d, this program knows version %d: use the program that wrote it",
			cfg.Dir, id.Version, identityVersion)
	case id.Cluster != cfg.Cluster:
		return id, fmt.Errorf("CLUSTER_NAME=%q, but the data in %s is of cluster %q: correct one of them", cfg.Cluster, cfg.Dir, id.Cluster)
	case id.Node != cfg.Node:
		return id, fmt.Errorf("CLUSTER_NODE_ID=%q, but the data in %s is of node %q: correct one of them", cfg.Node, cfg.Dir, id.Node)
	}
	return id, nil
}
