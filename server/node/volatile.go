package node

import (
	"slices"

	"ticketing.example/cluster"
	"ticketing.example/internal/base/files"
	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/base/sys"
	"ticketing.example/internal/replica"
)

// WarnIfVolatile logs and returns why a node that serves other hosts could start again without its locks.
func (c *Config) WarnIfVolatile() replica.Volatility {
	name, _ := c.directory()
	volatility := c.volatility()
	if volatility != "" {
		c.Logger.Warn("this node can forget its locks, and a key can then get two holders: "+replica.VolatileCure,
			"reason", name+" "+volatility.Predicate())
	}
	return volatility
}

// servesOtherHosts ignores the admin port, which grants nothing.
func (c *Config) servesOtherHosts() bool {
	isOpen := func(port *Address) bool { return port != nil && !port.Loopback }
	if slices.ContainsFunc([]*Address{c.Client, c.V3, c.HTTP}, isOpen) {
		return true
	}
	if c.Cluster == nil {
		return false
	}
	for _, peer := range c.Cluster.Peers {
		if !cluster.IsLoopback(peer.Addr) {
			return true
		}
	}
	return c.Cluster.Listen != "" && !cluster.IsLoopback(c.Cluster.Listen)
}

// volatility is empty for a node that serves only its own host.
func (c *Config) volatility() replica.Volatility {
	if !c.servesOtherHosts() {
		return ""
	}
	_, dir := c.directory()
	if dir == "" {
		return replica.NoDirectory
	}
	defer inflight.Begin(dir, "the node cannot start before its directory responds")()
	switch sys.FileSystemOf(dir) {
	case sys.MemoryFS:
		return replica.InMemory
	case sys.OverlayFS:
		return replica.OnOverlay
	}
	if isInOurImage() && sys.OnRootMount(dir) { // storage drivers such as vfs, btrfs and zfs use no overlay
		return replica.InContainer
	}
	return ""
}

// imageMark is a file that only our container image has (release/image). The marks of container engines prove nothing:
// virtual machines that are made from an image have them too.
const imageMark = "/.ticketing-image"

func isInOurImage() bool {
	found, _ := files.Exists(imageMark) // after an error, the directory counts as persistent
	return found
}
