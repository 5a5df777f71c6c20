package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"

	"ticketing.example/internal/api"
)

var errNoHolderCounts = errors.New("keys: --by-holder needs a server of 0.22.0 or later; in a cluster, the leader must run it")

// countByHolder prints how many of the keys that match a query each holder has.
func (c *listKeysCmd) countByHolder(ctx context.Context, p *process, query url.Values) error {
	var keys api.Keys
	body, err := c.readKeys(ctx, query, &keys)
	switch {
	case err != nil:
		return err
	case keys.Holders == nil:
		return errNoHolderCounts
	case c.JSON:
		return writeJSON(p.stdout, body)
	}
	return writeHolderCounts(p.stdout, &keys)
}

func writeHolderCounts(out io.Writer, keys *api.Keys) error {
	var text strings.Builder
	fmt.Fprintf(&text, "holders: %d", len(keys.Holders)+keys.MoreHolders)
	if keys.MoreHolders > 0 {
		fmt.Fprintf(&text, ", shown: %d (--limit and a text to search for change that)", len(keys.Holders))
	}
	fmt.Fprintln(&text)
	if keys.Paused {
		fmt.Fprintln(&text, incompleteList)
	}
	if len(keys.Holders) > 0 {
		tableWithUsers(&text, func(row func(cells ...any)) {
			row("KEYS", userCell("USER"), "HOLDER")
			for _, h := range keys.Holders {
				row(h.Keys, userCell(h.User), holderName(h.Name, nil))
			}
		})
	}
	_, err := io.WriteString(out, text.String())
	return err
}
