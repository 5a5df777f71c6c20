package cluster

import (
	"errors"
	"fmt"
	"path/filepath"

	"ticketing.example/cluster/internal/storage"
	"ticketing.example/internal/statedir"
)

// checkBootstrap keeps a node without cluster data from bootstrapping a cluster that would forget the locks and tokens
// that a single node has left on this host. It returns an error if the node must not start, a reason if it may only join
// an existing cluster, and neither if it has no objection. k is the node's stored data, or nil.
func (c *Config) checkBootstrap(k *storage.Contents) (noBootstrap string, err error) {
	if err := storage.CheckFinished(c.Dir, k); err != nil {
		return "", err
	}
	if !k.IsBlank() { // it has a cluster already
		return "", nil
	}
	dirs := []string{c.Dir}
	if c.StateDir != "" { // the container image sets /data, and the manifest single.yaml sets /data/state
		dirs = append(dirs, c.StateDir, filepath.Join(c.StateDir, "state"))
	}
	for _, dir := range dirs {
		used, imported, err := statedir.Used(dir)
		switch {
		case err != nil:
			return "", err
		case !used:
			continue
		case !imported:
			why := fmt.Sprintf("%s has the locks and tokens of a single node, which a new cluster would grant again: "+
				"stop this node and run `ticketing cluster import --state-dir=%s`", dir, dir)
			if c.Join {
				return why, nil
			}
			return "", errors.New(why + "; if the cluster exists already, set CLUSTER_JOIN=true instead; " +
				"if that state was imported before, or no client relies on it, empty the directory instead")
		case c.FirstToken == 0: // without FIRST_TOKEN, assume that other nodes still have the imported data
			noBootstrap = fmt.Sprintf("%s was imported into a cluster, and %s does not have its data: "+
				"start the nodes that have it; if all data is lost, set FIRST_TOKEN here", dir, c.Dir)
		}
	}
	return noBootstrap, nil
}
