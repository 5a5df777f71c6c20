package main

import (
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/keygroup"
	"ticketing.example/internal/setting"
)

// parseKeyGroups parses KEY_GROUPS. It returns nil if that has no entry.
func parseKeyGroups(text string) (*keygroup.Table, error) {
	const name = "KEY_GROUPS (--key-groups)"
	entries := slices.DeleteFunc(setting.List(text), func(entry string) bool { return entry == "" })
	if len(entries) > keygroup.MaxGroups {
		return nil, &setting.Error{Name: name, Problem: fmt.Sprintf("has %d entries: must have at most %d", len(entries), keygroup.MaxGroups)}
	}
	var groups []keygroup.Group
	for _, entry := range entries {
		group, err := parseKeyGroup(entry)
		if err == nil && slices.ContainsFunc(groups, func(g keygroup.Group) bool { return g.Prefix == group.Prefix }) {
			err = errors.New("duplicate prefix; each may be listed once")
		}
		if err != nil {
			return nil, &setting.Error{Name: name, Problem: fmt.Sprintf("has the entry %q: %v", entry, err)}
		}
		groups = append(groups, group)
	}
	return keygroup.NewTable(groups...), nil
}

// parseKeyGroup parses a prefix, with an optional rule after the last "=".
func parseKeyGroup(entry string) (keygroup.Group, error) {
	prefix, rule := entry, ""
	if at := strings.LastIndexByte(entry, '='); at >= 0 {
		prefix, rule = strings.TrimSpace(entry[:at]), strings.TrimSpace(entry[at+1:])
	}
	if !codec.CheckKey(prefix) {
		return keygroup.Group{}, fmt.Errorf("a prefix must have 1..%d bytes of UTF-8 without spaces or line breaks, and commas must separate the entries", codec.MaxKey)
	}
	if rule == "" {
		return keygroup.Group{Prefix: prefix}, nil
	}
	if strings.EqualFold(rule, "leader") {
		return keygroup.Group{Prefix: prefix, Leader: true}, nil
	}
	limit, err := setting.ParseDuration(rule)
	if err != nil || limit < time.Second {
		return keygroup.Group{}, errors.New(`the rule after the last "=" must be leader, a duration of at least 1s (such as 30s or 2h), or empty`)
	}
	return keygroup.Group{Prefix: prefix, OverdueAfter: limit}, nil
}

// mistypedPrefix matches a wildcard, a quote, and a wrong separator of entries or before a duration. Keys may contain
// all of these, so they are no errors.
var mistypedPrefix = regexp.MustCompile(`[*"';]|:\d+[smh]$`)

func warnOfMistypedGroups(log *slog.Logger, groups *keygroup.Table) {
	for _, g := range groups.All() {
		if mistypedPrefix.MatchString(g.Prefix) {
			log.Warn("KEY_GROUPS: only keys that begin with exactly this text match; the form is order/=30s,cart/", "prefix", g.Prefix)
		}
	}
}
