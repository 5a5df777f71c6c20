package cluster

import (
	"maps"
	"syscall"
	"time"

	"ticketing.example/cluster/replica"
)

// spaceEvery is how often a node looks how much room its disk has.
const spaceEvery = 5 * time.Second

// diskSpace is the room where a node's data is, in bytes.
type diskSpace struct {
	Free uint64 `json:"free"`
	Size uint64 `json:"size"` // 0: not known
}

// measureSpace looks at the disk.
func (n *Node) measureSpace() {
	var s syscall.Statfs_t
	if syscall.Statfs(n.cfg.Dir, &s) == nil {
		n.space.Store(&diskSpace{Free: s.Bavail * uint64(s.Bsize), Size: s.Blocks * uint64(s.Bsize)})
	}
}

// watchSpace measures until the node stops.
func (n *Node) watchSpace() {
	next := time.NewTicker(spaceEvery)
	defer next.Stop()
	for {
		select {
		case <-next.C:
			n.measureSpace()
		case <-n.stopped:
			return
		}
	}
}

// heard is what another node has answered last.
type heard struct {
	at      time.Time
	applied uint64
	behind  uint64 // then
	said    hello

	members    view // only At and Members
	wired      []uint64
	unresolved bool

	// goal is an index that it had applied at goalSet. The next one is set when this node has reached it.
	goal    uint64
	goalSet time.Time
	reached bool // an earlier goal
}

// note keeps an answer for operators.
func (n *Node) note(name string, a *helloAnswer) {
	all := maps.Clone(*n.heard.Load())
	h, known := all[name]
	if same := known && h.said.ID == a.ID; !same || n.meter.applied.Load() >= h.goal {
		h.goal, h.goalSet, h.reached = a.Applied, time.Now(), same
	}
	h.at, h.applied, h.behind, h.said = time.Now(), a.Applied, n.behind(a.Applied), a.hello
	h.members, h.wired, h.unresolved = view{At: a.MembersAt, Members: a.Members}, a.Wired, a.Unresolved
	all[name] = h
	n.heard.Store(&all)
}

// forget drops the answers of a node that was removed.
func (n *Node) forget(name string) {
	all := maps.Clone(*n.heard.Load())
	delete(all, name)
	n.heard.Store(&all)
}

// behind is how many entries after one are agreed on, as far as this node knows.
func (n *Node) behind(applied uint64) uint64 {
	return max(applied, n.meter.commit.Load()) - applied
}

// healthOf returns how a member does, as far as this node knows; nil: not at all.
func (n *Node) healthOf(name string) *replica.Health {
	h, known := (*n.heard.Load())[name]
	if name == n.cfg.Node {
		h, known = heard{at: time.Now(), behind: n.behind(n.meter.applied.Load()), said: n.hello()}, true
	}
	if !known {
		return nil
	}
	silent := time.Since(h.at)
	if silent > silentFor {
		h.behind = n.behind(h.applied)
	}
	return &replica.Health{
		SilentSeconds: silent.Seconds(), Behind: h.behind, WriteSeconds: h.said.Sync.Seconds(),
		DiskFree: h.said.Disk.Free, DiskSize: h.said.Disk.Size,
	}
}
