package storage

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"time"
)

// Identity names the cluster and the node that a data directory belongs to. It is stored as the WAL's
// metadata, so it exists exactly when the WAL does. readMemberID in cmd/ticketing/apply/host parses the ID too.
type Identity struct {
	Version int    `json:"version"`
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
	// ID is the node's Raft ID, chosen at random when the directory is created. A vote thus belongs to a disk
	// and not to a name: a node that returns with an empty disk is a new Raft node, and cannot vote twice.
	ID uint64 `json:"id,string"`
	// Slot is the node's index in the address list of a client of wire protocol 3. It is stored because
	// CLUSTER_PEERS may change, and is nil in data of earlier versions.
	Slot *uint8 `json:"slot,omitempty"`
	// Supersedes is set by a recovery, which builds a new cluster from one node's data. It has the IDs of the
	// members of the old clusters, whose nodes must stop.
	Supersedes []uint64 `json:"supersedes,omitempty"`
}

// IdentityVersion is the current value of Identity.Version.
const IdentityVersion = 2

// NewIdentity returns the identity of a new directory.
func NewIdentity(cluster, node string, slot *uint8) Identity {
	return Identity{IdentityVersion, cluster, node, UsableID(UniqueNumber()), slot, nil}
}

// UniqueNumber returns a random number that also differs between clones of a virtual machine. Their kernels can
// return the same random bytes, so the time is mixed in.
func UniqueNumber() uint64 {
	var random [8]byte
	rand.Read(random[:])
	return binary.BigEndian.Uint64(random[:]) ^ uint64(time.Now().UnixNano())
}

// UsableID returns id, or 1 if id is 0 or among the 15 highest values, some of which Raft reserves.
func UsableID(id uint64) uint64 {
	if id == 0 || id > ^uint64(15) {
		return 1
	}
	return id
}

// ReadIdentity parses a WAL's metadata, and checks it against the configured cluster and node names.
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
