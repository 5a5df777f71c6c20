package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/codec"
	"ticketing.example/internal/api"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/setting"
)

type freeKeyCmd struct {
	nodesFlags
	Key   string  `arg:"" optional:"" help:"The key."`
	Token *uint64 `arg:"" optional:"" help:"Free the key only if this token holds it; required if the key has several holders."`

	Prefix setting.Text `placeholder:"TEXT" range:"the beginning of keys" help:"Free all holds on keys with this prefix."`
	Holder setting.Text `placeholder:"TEXT" range:"a part of a holder's name" help:"Free all holds whose holder's name contains this, in the same case."`
	All    bool         `help:"Free all holders of the key."`
	Yes    bool         `help:"Do not ask for a confirmation."`
}

// Run frees one hold, or all that match the filters (freematching.go).
func (c *freeKeyCmd) Run(ctx context.Context, p *process) error {
	if err := checkKeyText("<key>", c.Key); err != nil {
		return err
	}
	token, err := credentials.AdminToken(c.AdminTokenFile)
	if err != nil {
		return err
	}
	if many, err := c.selection(); err != nil {
		return err
	} else if many != nil {
		return c.freeMatching(ctx, p, token, many)
	}
	var current api.Keys
	if _, err := c.readKeys(ctx, url.Values{"key": {c.Key}}, &current); err != nil {
		return err
	}
	if len(current.Keys) == 0 {
		return nothingFreed("no client holds "+oneLine(c.Key), current.Paused)
	}
	held, err := holdToFree(&current.Keys[0], current.Shares, c.Token)
	if err != nil {
		return nothingFreed(err.Error(), current.Paused)
	}
	change, err := json.Marshal(api.FreeKey{Key: c.Key, Token: held.Token})
	if err != nil {
		return err
	}
	var freed api.Freed
	body, err := api.DoOnLeader(ctx, c.AdminAddr.List(), token, http.MethodPost, "/keys/free", change)
	if err == nil {
		err = json.Unmarshal(body, &freed)
	}
	if err != nil {
		return adminFailed("keys", err)
	}
	return c.writeFreed(p.stdout, held, &freed, current.Paused)
}

// writeFreed says which hold was freed, and what has become of its keys. wasPaused is true if the pause after a crash
// lasted just before that.
func (c *freeKeyCmd) writeFreed(out io.Writer, held *api.Key, freed *api.Freed, wasPaused bool) error {
	what, next := label(held), "no client waits for it"
	switch {
	case held.Holders > 1:
		what, next = "one share of "+what, fmt.Sprintf("%d still held", held.Holders-1)
	case held.Set != nil:
		what, next = "the set "+oneLine(strings.Join(held.Set, " ")), "each key goes to its next waiter"
	case held.Waiters > 0:
		next = "the next waiter gets it"
	}
	if held.Slot != nil {
		what = slotText(held) + " of " + label(held)
	} else if held.PossibleSlot != nil {
		what += " (" + slotText(held) + ")"
	}
	result := what + " is free: " + next
	if wasPaused || freed.InPause != nil {
		result = "freed " + what
	}
	var text strings.Builder
	fmt.Fprintf(&text, "%s; it was held by %s, token %d, for %s\n", result, holderName(held.Name, held.Holder), held.Token, heldTime(held))
	if held.User != "" {
		fmt.Fprintln(&text, "user:", oneLine(held.User))
	}
	for _, k := range freed.InPause {
		fmt.Fprintln(&text, oneLine(k.Key), oneLine(k.Outcome))
		if k.UnknownToken != 0 {
			fmt.Fprintf(&text, "  %s\n", oneLine(c.commandToFree(k.Key, k.UnknownToken)))
		}
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// commandToFree returns the command that frees one hold on the same nodes.
func (c *freeKeyCmd) commandToFree(key string, token uint64) string {
	words := []string{"ticketing keys free"}
	if c.AdminAddr != defaultAdminAddr {
		words = append(words, "--admin-addr="+prepare.Quote(string(c.AdminAddr)))
	}
	if c.AdminTokenFile.Value != "" {
		words = append(words, "--admin-token-file="+prepare.Quote(c.AdminTokenFile.Value))
	}
	if strings.HasPrefix(key, "-") {
		words = append(words, "--")
	}
	return strings.Join(append(words, prepare.Quote(key), fmt.Sprint(token)), " ")
}

// nothingFreed returns the error of a "keys free" that has found no hold to free.
func nothingFreed(why string, paused bool) error {
	if paused {
		why += "; but " + api.ForgottenHolders
	}
	return errors.New("keys: nothing was freed: " + why)
}

// holdToFree returns the hold of k that has the token, or without one its only hold. sharedHolds lists the
// holders of a semaphore or read lock.
func holdToFree(k *api.Key, sharedHolds []api.Key, given *uint64) (*api.Key, error) {
	token := *cmp.Or(given, &k.Token)
	index := slices.IndexFunc(sharedHolds, func(s api.Key) bool { return s.Token == token })
	switch {
	case k.Reserved:
		return nil, fmt.Errorf("%s is reserved by %s, which waits for another key of the set %s; free that one",
			label(k), holderName(k.Name, k.Holder), oneLine(strings.Join(k.Set, " ")))
	case given == nil && k.Holders > 1:
		return nil, fmt.Errorf("%s has %d holders; add the token of one, which `ticketing keys KEY` lists, or use --all", label(k), k.Holders)
	case index >= 0:
		return &sharedHolds[index], nil
	case token == k.Token:
		return k, nil
	case token < uint64(k.Limit) && k.Limit <= codec.MaxSlots:
		return nil, fmt.Errorf("%d is not a token: pass the TOKEN that `ticketing keys KEY` lists, not a slot's number", token)
	case k.Holders > 1: // the list may be incomplete, so the server decides
		return &api.Key{Label: k.Label, Token: token, Holders: k.Holders}, nil
	}
	return nil, fmt.Errorf("the token %d holds %s, not %d", k.Token, label(k), token)
}
