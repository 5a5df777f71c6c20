package storage

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
)

// Identity is who the data in a directory belongs to. It is the metadata of the
// log, so it is there exactly if the log is.
type Identity struct {
	Version int    `json:"version"`
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
	// ID is random, made with the directory, and the ID of the node in Raft. So a
	// vote belongs to a disk and not to a name: what a node promised before it lost
	// its disk is never taken for a promise of the node that comes back.
	ID uint64 `json:"id,string"`
	// Slot is kept, because CLUSTER_PEERS may change. Nil in data of earlier releases.
	Slot *uint8 `json:"slot,omitempty"`
	// Supersedes has the IDs of all members of the clusters that this data was recovered from.
	Supersedes []uint64 `json:"supersedes,omitempty"`
}

// IdentityVersion is the version of an Identity.
const IdentityVersion = 2

// NewIdentity returns the identity of a new directory.
func NewIdentity(cluster, node string, slot *uint8) Identity {
	var random [8]byte
	rand.Read(random[:])
	return Identity{IdentityVersion, cluster, node, UsableID(binary.BigEndian.Uint64(random[:])), slot, nil}
}

// UsableID avoids the few IDs that mean something to raft.
func UsableID(id uint64) uint64 {
	if id == 0 || id > ^uint64(15) {
		return 1
	}
	return id
}

// ReadIdentity reads the metadata of a log, and holds it against the settings.
func ReadIdentity(data []byte, dir, cluster, node string) (id Identity, err error) {
	if err := json.Unmarshal(data, &id); err != nil {
		return id, fmt.Errorf("the log in %s has no node identity: %w: %s", dir, err, AdviceDataLost)
	}
	switch {
	case id.Version != IdentityVersion:
		return id, fmt.Errorf("the data in %s is of version %d, this program knows version %d: use the program that wrote it",
			dir, id.Version, IdentityVersion)
	case id.Cluster != cluster:
		return id, fmt.Errorf("CLUSTER_NAME=%q, but the data in %s is of cluster %q: correct one of them", cluster, dir, id.Cluster)
	case id.Node != node:
		return id, fmt.Errorf("CLUSTER_NODE_ID=%q, but the data in %s is of node %q: correct one of them", node, dir, id.Node)
	}
	return id, nil
}
