package cluster

import (
	"errors"
	"fmt"
	"slices"

	"ticketing.example/cluster/internal/storage"
	"ticketing.example/cluster/state"
)

// Import and Recover write the data directory of a new cluster's first node. It is the only voter,
// with a new ID, so no node of an earlier cluster talks to it. The other members are announced, and
// join when they start with an empty directory.

// Import makes cfg.Dir the start of a cluster of cfg.Peers that continues a seed.
func Import(cfg Config, seed state.Seed) error {
	if err := errors.Join(checkName("CLUSTER_NAME", cfg.Cluster), cfg.checkPeers()); err != nil {
		return err
	}
	if storage.Exists(cfg.Dir) {
		return fmt.Errorf("%s already has the data of a cluster node: import needs a CLUSTER_DATA_DIR that no node has run in", cfg.Dir)
	}
	var members []state.Member
	for _, p := range cfg.Peers {
		members = append(members, state.Member{Name: p.Name, Peer: p.Addr})
	}
	_, err := plant(cfg.Dir, newIdentity(&cfg), members, seed)
	return err
}

// plant writes the new data beside the old, and then swaps them. It returns where the old data is.
func plant(dir string, id storage.Identity, members []state.Member, seed state.Seed) (backup string, err error) {
	members = slices.Clone(members)
	for i := range members {
		if members[i].ID = 0; members[i].Name == id.Node {
			members[i].ID = id.ID
		}
	}
	start, err := genesis(seed, members)
	if err != nil {
		return "", err
	}
	backup, err = storage.Replace(dir, id, start)
	return backup, exportFault(err)
}
