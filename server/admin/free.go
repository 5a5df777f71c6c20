package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/api"
	"ticketing.example/loop"
)

const lookTimeout = 3 * time.Second // for learning what has become of the keys of a freed hold

// handleFree frees a key, if the fencing token that the operator has seen still holds it.
func (s *Server) handleFree(w http.ResponseWriter, r *http.Request) {
	var body api.FreeKey
	decoded := decodeChange(w, r, &body, "key", "token")
	if !decoded {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), changeTimeout)
	defer cancel()
	var lock loop.Lock
	holders, _ := s.source.Holders(ctx, body.Key, maxShares) // Free reports any error
	if i := slices.IndexFunc(holders, func(h loop.Lock) bool { return h.Token == body.Token }); i >= 0 {
		lock = holders[i]
	}
	freed, err := s.source.Free(ctx, body.Key, body.Token)
	holder := "unknown"
	if c := s.client(lock.Connection); c != nil {
		holder = c.Address
	}
	withSlot(s.withError(err), &lock).Warn("operator request to free a key", "key", escapeLabel(body.Key), "holder", holder, "freed", freed,
		"from", r.RemoteAddr, "name", escapeLabel(lock.Name), "user", lock.User, "set", escapeLabel(strings.Join(lock.Set, " ")))
	if err == nil && !freed {
		err = errors.New("nothing was freed: " + s.whyNotFreed(ctx, &body))
	}
	var answer api.Freed
	if err == nil && !s.source.PausedUntil().IsZero() {
		ctx, cancel := context.WithTimeout(ctx, lookTimeout)
		defer cancel()
		keys := lock.Set
		if keys == nil {
			keys = []string{body.Key}
		}
		for _, key := range keys {
			answer.InPause = append(answer.InPause, s.describeFreedKey(ctx, key, &lock))
		}
	}
	s.writeChange(w, answer, err)
}

// whyNotFreed explains a request that has changed nothing.
func (s *Server) whyNotFreed(ctx context.Context, request *api.FreeKey) string {
	now, _, held, _ := s.source.Lock(ctx, request.Key, 0) // after an error, the general reason remains
	isUnknownHolder := held && now.Granted.IsZero() && now.Token == request.Token
	switch {
	case now.Reserved:
		return "the key is reserved by a set that waits for another of its keys; free that one"
	case isUnknownHolder && now.Waiters == 0:
		return "no client waits for the key, and in the pause after a crash it can only go to a waiter; start the client that needs it first"
	case isUnknownHolder:
		return "the key's waiters get it once its quota has room"
	case !s.source.PausedUntil().IsZero():
		return "that token does not hold the key any more; but " + api.ForgottenHolders
	case now.Holders > 1 && now.Limit != codec.LimitShared:
		return "no permit of the key has that token: its hold has ended, or a job took several permits, which have their own tokens"
	}
	return "that token does not hold the key any more"
}

// describeFreedKey says what has become of a key of a hold that was freed in the pause after a crash. The key has gone
// to its next waiter, or stays locked (shard.Free). An operator who mistakes the first for the second frees it again,
// and takes it from a live holder.
func (s *Server) describeFreedKey(ctx context.Context, key string, freed *loop.Lock) api.FreedKey {
	now, _, held, err := s.source.Lock(ctx, key, 0)
	result := api.FreedKey{Key: key}
	holder := cmp.Or(s.holderName(now.Name, now.Connection), "a client")
	switch {
	case err != nil:
		result.Outcome = "may have a new holder, or stay locked: look it up before you free it again"
	case !held:
		result.Outcome = "has no known holder now, but " + api.ForgottenHolders
	case now.Reserved: // also for a moment after the set has reserved its last key, when it no longer waits
		result.Outcome = fmt.Sprintf("is now reserved by %s, which gets it once it has all keys of its set", escapeLabel(holder))
	case isGranted(&now) && now.Holders > 1:
		result.Outcome = fmt.Sprintf("is now held by %s and %d more", escapeLabel(holder), now.Holders-1)
	case isGranted(&now):
		result.Outcome = fmt.Sprintf("is now held by %s, with the token %d", escapeLabel(holder), now.Token)
	case now.Token == freed.Token && now.Waiters > 0: // the unknown holder itself was freed
		result.Outcome = "goes to its first waiter once its quota has room"
	case now.Token == freed.Token:
		result.Outcome = "has no known holder or waiter now, and stays locked until the pause is over"
	default:
		when := "its first waiter then gets it"
		if now.Waiters == 0 {
			when = "that works only while a client waits, which then gets it"
		}
		result.UnknownToken = now.Token
		result.Outcome = fmt.Sprintf("stays locked: %s. If you are sure that none is, free the unknown holder, which has the token %d; %s",
			api.ForgottenHolders, now.Token, when)
	}
	return result
}
