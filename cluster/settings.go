package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/cluster/core"
	"ticketing.example/cluster/replica"
)

// traits is what the members last said about their version and settings, in a question or in
// an answer. It outlasts a member's outage.
type traits struct {
	mu         sync.Mutex
	said       map[uint64]trait // by ID
	unfit      []uint64         // as the core was told
	logged     []string         // mismatches
	duplicates []string         // slots, as logged

	extended atomic.Bool                      // extended records may be written
	slots    atomic.Pointer[map[uint64]uint8] // by ID
}

type trait struct {
	at       time.Time
	format   int
	slot     *uint8
	settings *replica.Settings // nil: a legacy peer
}

func (c *Config) settings() *replica.Settings {
	return &replica.Settings{Auth: c.Auth, MaxHoldSeconds: int64(c.MaxHold / time.Second)}
}

// noteTraits records what a node says of itself, and draws the consequences.
func (n *Node) noteTraits(h *hello) {
	n.traits.mu.Lock()
	n.traits.said[h.ID] = trait{time.Now(), h.Format, h.Slot, h.Settings}
	n.traits.mu.Unlock()
	n.compareTraits()
}

// compareTraits runs whenever the members or their traits may have changed.
func (n *Node) compareTraits() {
	t := &n.traits
	t.mu.Lock()
	defer t.mu.Unlock()
	v := n.view.Load()
	t.said[n.id] = trait{time.Now(), ownFormat, new(n.Slot()), n.cfg.settings()}
	t.extended.Store(t.allowExtended(v))
	t.publishSlots()
	if now := t.duplicateSlots(v); !slices.Equal(now, t.duplicates) {
		if t.duplicates = now; len(now) > 0 {
			n.log.Warn("duplicate slots: if clients use protocol 3, give each node its own V3_SLOT", "duplicates", strings.Join(now, "; "))
		}
	}
	unfit := slices.DeleteFunc(slices.Clone(v.Voters), func(id uint64) bool { return t.whyUnfit(v, id) == "" })
	if !slices.Equal(unfit, t.unfit) {
		if slices.Contains(unfit, n.id) {
			n.log.Error("this node does not serve clients", "reason", t.whyUnfit(v, n.id))
		}
		t.unfit = unfit
		n.inbox.call(func(c *core.Core) { c.SetUnfit(unfit) })
	}
	if now := t.mismatches(v); !slices.Equal(now, t.logged) {
		if t.logged = now; len(now) > 0 {
			n.log.Warn("settings differ between members", "mismatch", strings.Join(now, "; "))
		} else {
			n.log.Info("settings no longer differ between members")
		}
	}
}

// whyUnfit says why a voter must not serve clients; empty: it may. Voters with unknown settings
// count as strict, once one is known to be. The caller holds mu.
func (t *traits) whyUnfit(v *view, id uint64) string {
	own := t.said[id].settings
	if own == nil {
		return ""
	}
	var unknown, auth, longer int
	replaceable := false
	for _, voter := range v.Voters {
		other := t.said[voter]
		if other.settings == nil {
			unknown++
			continue
		}
		if other.settings.Auth {
			auth++
		}
		if other.settings.MaxHoldSeconds > own.MaxHoldSeconds {
			longer++
			replaceable = replaceable || time.Since(other.at) < silentFor && (other.settings.Auth || !own.Auth)
		}
	}
	switch half := len(v.Voters) / 2; {
	case !own.Auth && auth > 0 && auth+unknown > half:
		return "it has no AUTH_SECRET, and the majority requires one"
	case replaceable && longer+unknown > half:
		return "its MAX_HOLD is below that of the majority"
	}
	return ""
}

// mismatches describes each setting that differs between members. The caller holds mu.
func (t *traits) mismatches(v *view) (all []string) {
	compare := func(name string, show func(*replica.Settings) string) {
		var each []string
		values := map[string]bool{}
		for _, m := range v.Members {
			if s := t.said[m.ID].settings; s != nil {
				values[show(s)] = true
				each = append(each, m.Name+" "+show(s))
			}
		}
		if len(values) > 1 {
			all = append(all, fmt.Sprintf("%s: %s", name, strings.Join(each, ", ")))
		}
	}
	compare("AUTH_SECRET", func(s *replica.Settings) string {
		if s.Auth {
			return "set"
		}
		return "unset"
	})
	compare("MAX_HOLD", func(s *replica.Settings) string { return (time.Duration(s.MaxHoldSeconds) * time.Second).String() })
	return all
}

func (n *Node) whyUnfit(id uint64) string {
	n.traits.mu.Lock()
	defer n.traits.mu.Unlock()
	return n.traits.whyUnfit(n.view.Load(), id)
}

// describeTraits adds versions and settings to a status.
func (n *Node) describeTraits(s *replica.Status) {
	t, v := &n.traits, n.view.Load()
	t.mu.Lock()
	defer t.mu.Unlock()
	s.Mismatches, s.ExtendedRecords = t.mismatches(v), t.extended.Load()
	for i := range s.Members {
		m, _ := v.named(s.Members[i].Name)
		s.Members[i].Settings, s.Members[i].Unfit = t.said[m.ID].settings, t.whyUnfit(v, m.ID)
		if slot := t.said[m.ID].slot; slot != nil && *slot <= MaxSlot {
			s.Members[i].Slot = slot
		}
	}
}
