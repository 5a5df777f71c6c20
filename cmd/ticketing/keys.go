package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"ticketing.example/internal/admin/api"
	"ticketing.example/internal/credentials"
	"ticketing.example/internal/setting"
)

// keysCmd shows held keys, and frees one.
type keysCmd struct {
	List listKeysCmd `cmd:"" default:"withargs" help:"Show the held keys, or one with its holder and its queue."`
	Free freeKeyCmd  `cmd:"" help:"Free a key that a client holds: the next waiter gets it."`
}

type listKeysCmd struct {
	nodesFlags
	Text  *string       `arg:"" optional:"" help:"Only keys that contain it; if it is a held key, that one with its queue."`
	Sort  setting.Word  `default:"wait" range:"wait/waiters/age/left" placeholder:"ORDER" help:"What comes first: the longest wait, the longest queue, the longest held or the soonest free."`
	Limit setting.Count `default:"100" range:"1..1000" placeholder:"N" help:"Keys to show."`
	JSON  bool          `name:"json" help:"Print what the node says, as JSON."`
}

type freeKeyCmd struct {
	changeFlags
	Key   string `arg:"" help:"The key."`
	Token uint64 `arg:"" optional:"" help:"Free the key only if this token holds it; left out: the token that holds it now."`
}

// Run shows the keys.
func (c *listKeysCmd) Run(ctx context.Context, p *process) error {
	query := url.Values{"sort": {string(c.Sort)}, "limit": {strconv.Itoa(int(c.Limit))}}
	var body []byte
	var one, keys api.Keys
	var err error
	if c.Text != nil {
		query.Set("text", *c.Text)
		if body, err = c.readKeys(ctx, url.Values{"key": {*c.Text}}, &one); err != nil {
			return err
		}
	}
	if len(one.Keys) == 0 || !c.JSON {
		if body, err = c.readKeys(ctx, query, &keys); err != nil {
			return err
		}
	}
	switch {
	case c.JSON:
		err = writeJSON(p.stdout, body)
	case len(one.Keys) > 0:
		err = writeKey(p.stdout, &one.Keys[0], keys.Matching-1)
	default:
		err = writeKeys(p.stdout, &keys)
	}
	return err
}

// readKeys asks the leader among the nodes.
func (f *nodesFlags) readKeys(ctx context.Context, query url.Values, into *api.Keys) (body []byte, err error) {
	body, err = api.AskLeader(ctx, f.AdminAddr.List(), nil, http.MethodGet, "/keys?"+query.Encode(), nil)
	if err == nil {
		err = json.Unmarshal(body, into)
	}
	return body, adminFailed("keys", err)
}

// Run frees the key.
func (c *freeKeyCmd) Run(ctx context.Context, p *process) error {
	token, err := credentials.AdminToken(c.AdminTokenFile)
	if err != nil {
		return err
	}
	var now api.Keys
	if _, err := c.readKeys(ctx, url.Values{"key": {c.Key}}, &now); err != nil {
		return err
	}
	if len(now.Keys) == 0 {
		return fmt.Errorf("keys: nothing is freed: no client holds %s", oneLine(c.Key))
	}
	held := &now.Keys[0]
	if c.Token == 0 {
		c.Token = held.Token
	}
	if c.Token != held.Token {
		return fmt.Errorf("keys: nothing is freed: the token %d holds %s, not %d", held.Token, held.Label, c.Token)
	}
	change, err := json.Marshal(api.FreeKey{Key: c.Key, Token: c.Token})
	if err != nil {
		return err
	}
	if _, err = api.AskLeader(ctx, c.AdminAddr.List(), token, http.MethodPost, "/keys/free", change); err != nil {
		return adminFailed("keys", err)
	}
	next := "no client waits for it"
	if held.Waiters > 0 {
		next = "the next waiter gets it"
	}
	_, err = fmt.Fprintf(p.stdout, "%s is free: %s; it was held by %s, token %d, for %s\n",
		held.Label, next, holderName(held.Holder), held.Token, seconds(held.HeldSeconds))
	return err
}

// writeKeys writes held keys as a table.
func writeKeys(out io.Writer, keys *api.Keys) error {
	var text strings.Builder
	fmt.Fprintf(&text, "held keys: %d", keys.Held)
	if keys.Matching != keys.Held {
		fmt.Fprintf(&text, ", matching: %d", keys.Matching)
	}
	if len(keys.Keys) < keys.Matching {
		fmt.Fprintf(&text, ", shown: %d (--limit and a text to search for change that)", len(keys.Keys))
	}
	fmt.Fprintln(&text)
	if len(keys.Keys) > 0 {
		table(&text, func(row func(cells ...any)) {
			row("KEY", "HELD", "LEFT", "WAITERS", "LONGEST WAIT", "HOLDER", "OWNER", "TOKEN")
			for i := range keys.Keys {
				k := &keys.Keys[i]
				row(k.Label, seconds(k.HeldSeconds), seconds(k.LeftSeconds), waiters(k), seconds(k.LongestWaitSeconds),
					holderName(k.Holder), owner(k), k.Token)
			}
		})
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// writeKey writes a key with its holder and its queue. Other keys contain its name.
func writeKey(out io.Writer, k *api.Key, others int) error {
	var text strings.Builder
	fmt.Fprintf(&text, "%s is held by %s", k.Label, holderName(k.Holder))
	if k.HolderUnknown != "" {
		fmt.Fprintf(&text, ": %s", oneLine(k.HolderUnknown))
	}
	fmt.Fprintln(&text)
	table(&text, func(row func(cells ...any)) {
		row("TOKEN", "OWNER", "HELD", "LEFT", "WAITERS", "LONGEST WAIT")
		row(k.Token, owner(k), seconds(k.HeldSeconds), seconds(k.LeftSeconds), waiters(k), seconds(k.LongestWaitSeconds))
	})
	if len(k.Queue) > 0 {
		table(&text, func(row func(cells ...any)) {
			row("QUEUE", "CLIENT", "OWNER", "WAITED", "LEFT")
			for i := range k.Queue {
				w := &k.Queue[i]
				row(i+1, holderName(w.Client), w.Owner, seconds(w.WaitedSeconds), seconds(w.LeftSeconds))
			}
		})
	}
	if more := k.Waiters - len(k.Queue); more > 0 {
		fmt.Fprintf(&text, "and %d more\n", more)
	}
	if others > 0 {
		fmt.Fprintf(&text, "\n%d other held keys contain this name: a part of it lists them all\n", others)
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// waiters is how many clients wait for a key. If none does, it says when one last gave up.
func waiters(k *api.Key) string {
	if ago, asked := k.GaveUpAgo(); asked {
		return fmt.Sprintf("0 (wanted %s ago)", ago.Round(time.Second))
	}
	return fmt.Sprint(k.Waiters)
}

// owner is the number that the holder chose for its attempt.
func owner(k *api.Key) string {
	if k.Owner == nil {
		return "unknown"
	}
	return strconv.FormatUint(*k.Owner, 10)
}

// holderName names a client in a few words.
func holderName(c *api.Client) string {
	if c == nil {
		return "an unknown client"
	}
	name := c.Address
	if c.Name != "" {
		name = c.Name + " at " + name
	}
	if !c.Ended.IsZero() {
		name += " (disconnected)"
	}
	return oneLine(name)
}

// seconds shows a duration as people read it.
func seconds(s float64) string {
	d := time.Duration(s * float64(time.Second))
	if d < time.Minute {
		return d.Round(100 * time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}
