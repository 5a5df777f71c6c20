package access

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"ticketing.example/internal/config/quota"
)

// Resource documents a bounded resource or shared table of the server, and how users are kept from exhausting
// it for each other.
type Resource struct {
	Name    string
	Part    Part
	Divided string // how the resource is divided among users; docs/internals/sharing.md repeats the text
	Shared  bool   // the resource is not divided, and Divided describes the consequence

	gaps func(*Policy, Limits) []string // finds how a policy still lets one user exhaust it; nil if none can
}

// Part is the component that owns a Resource. That component's tests have a case for each divided resource.
type Part uint8

// The parts.
const (
	Loops   Part = iota // package loop, with its shards
	Gateway             // server/gateway, and its tunnel to the leader
)

// Limits are the server-wide limits.
type Limits struct{ Keys, Waiters, Connections int }

// Resources lists the limits and tables that the users of ACCESS_FILE share. Add a row for each new one.
var Resources = []Resource{
	{Name: "active keys", Divided: "by the quota `holds`", gaps: holdGaps},
	{Name: "holds that come back after a crash", Divided: "by the quota `holds`; stored and replicated holds always load"},
	{Name: "waiters", Divided: "by the quota `waiters`", gaps: waiterGaps},
	{Name: "connections", Divided: "by `max_connections`", gaps: connectionGaps},
	{Name: "acquires in flight", Divided: "per user, served in turn"},
	{Name: "releases in flight", Divided: "per user, served in turn; extensions, cancels and inspects count too, once for each permit of a semaphore"},
	{Name: "unread outcomes of waits", Divided: "beyond 64 MiB in all, the user with the most loses connections"},
	{Name: "client ids", Divided: "per user, and with them channels and cancels"},
	{Name: "tables by token", Divided: "by key, so a token of another user's key means nothing"},
	{Name: "the queue of a key", Shared: true, Divided: "`MAX_WAITERS` is for all users of that key"},
	{Name: "handshakes", Shared: true, Divided: "the user is not known yet. They count against `MAX_CONNECTIONS` for up to 10 s"},
	{Name: "CPU, disk and tokens", Shared: true, Divided: "connections are read in turn, and one commit serves all"},
	{Name: "the list of locks", Shared: true, Divided: "if the holds of all users exceed its room, a crash of the process pauses all grants"},
	{Name: "the pause after a crash", Shared: true, Divided: "the longest lease of any user sets its length, up to 250 s"},
	{Name: "closed connections", Shared: true, Divided: "the last 16,384 that were granted a key, and 1,024 others, are remembered, only to show operators an address and a user"},

	{Part: Gateway, Name: "HTTP waits", Divided: "by the quota `waiters`; without one, per user, out of half of `MAX_TOTAL_WAITERS`"},
	{Part: Gateway, Name: "HTTP connections", Divided: "per user while a request is in progress; idle ones are closed to make room"},
	{Part: Gateway, Name: "HTTP bodies above 4 KiB", Divided: "per user"},
	{Part: Gateway, Name: "the HTTP API's connection to the leader", Divided: "a queue per user for acquires, and one for other requests"},
	{Part: Gateway, Name: "HTTP extensions of one token", Divided: "one at a time per user"},
	{Part: Gateway, Name: "tunnels to the leader", Shared: true, Divided: "one per member, of 32; no user can open one"},
}

// gaps describes each way in which the policy still lets one user exhaust a server-wide limit.
func (p *Policy) gaps(server Limits) (all []string) {
	for _, r := range Resources {
		if r.gaps != nil {
			all = append(all, r.gaps(p, server)...)
		}
	}
	return all
}

// Warn logs the gaps, and the quotas that no user can reach.
func (p *Policy) Warn(log *slog.Logger, server Limits) {
	for _, gap := range p.gaps(server) {
		log.Warn("ACCESS_FILE does not isolate its users: lower its limits, or raise the server's, and set those that are missing", "reason", gap)
	}
	for _, prefix := range slices.Sorted(maps.Keys(p.Quotas)) {
		if len(p.Users) > 0 && !slices.ContainsFunc(p.Users, func(u *User) bool { return u.reaches(prefix) }) {
			log.Warn("ACCESS_FILE has a quota that no user can reach: check its spelling", "prefix", prefix)
		}
	}
}

// reaches reports whether the user may use some key with that prefix: one of its prefixes covers it, or extends it.
func (u *User) reaches(prefix string) bool {
	all := u.Prefixes.All()
	at, _ := slices.BinarySearch(all, prefix)
	return u.Allows([]byte(prefix)) || at < len(all) && strings.HasPrefix(all[at], prefix)
}

// limitsOf returns the limits that apply to all keys with a prefix.
func (p *Policy) limitsOf(prefix string) quota.Limits {
	if i := p.quotaPrefixes.Find([]byte(prefix)); i >= 0 {
		return p.Quotas[p.quotaPrefixes.All()[i]]
	}
	return quota.Limits{Holds: quota.Unlimited, Waiters: quota.Unlimited}
}

// BoundsWaiters reports whether quotas limit the waiters of all these keys.
func (p *Policy) BoundsWaiters(keys []string) bool {
	return !slices.ContainsFunc(keys, func(key string) bool { return p.limitsOf(key).Waiters == quota.Unlimited })
}

func holdGaps(p *Policy, server Limits) []string {
	return p.quotaGaps("holds", server.Keys, func(l quota.Limits) int { return l.Holds })
}

func waiterGaps(p *Policy, server Limits) []string {
	return p.quotaGaps("waiters", server.Waiters, func(l quota.Limits) int { return l.Waiters })
}

// quotaGaps compares the sum of the quotas with the highest usage below 90 % of serverLimit, from which the server
// refuses acquires (protocol.md §7.4).
func (p *Policy) quotaGaps(field string, serverLimit int, limit func(quota.Limits) int) []string {
	sum := 0
	for _, l := range p.Quotas {
		if n := limit(l); n != quota.Unlimited {
			sum += n
		}
	}
	usable := (serverLimit*9 - 1) / 10 // the threshold of shard.Admission, less one
	return p.limitGaps(field, sum, usable, func(u *User) string {
		for _, prefix := range u.Prefixes.All() {
			if limit(p.limitsOf(prefix)) == quota.Unlimited {
				return fmt.Sprintf("no quota limits the %s of user %s in %q", field, u.Name, prefix)
			}
		}
		return ""
	})
}

func connectionGaps(p *Policy, server Limits) []string {
	sum := 0
	for _, u := range p.Users {
		if u.MaxConnections != quota.Unlimited {
			sum += u.MaxConnections
		}
	}
	return p.limitGaps("max_connections", sum, server.Connections, func(u *User) string {
		if u.MaxConnections == quota.Unlimited {
			return fmt.Sprintf("user %s has no max_connections", u.Name)
		}
		return ""
	})
}

// limitGaps reports a sum of limits above room, and the first user without a limit, for whom unlimited returns a
// message. A sole user needs no limit.
func (p *Policy) limitGaps(field string, sum, room int, unlimited func(*User) string) (gaps []string) {
	if sum > room {
		gaps = append(gaps, fmt.Sprintf("%s add up to %d, and the server has room for %d", field, sum, room))
	}
	var messages []string
	for _, u := range p.Users {
		if gap := unlimited(u); gap != "" && len(p.Users) > 1 {
			messages = append(messages, gap)
		}
	}
	if len(messages) > 1 {
		messages[0] += fmt.Sprintf(" (%d users have this gap)", len(messages))
	}
	return append(gaps, messages[:min(1, len(messages))]...)
}
