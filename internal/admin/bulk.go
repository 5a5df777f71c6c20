package admin

import (
	"bytes"
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"ticketing.example/internal/admin/api"
	"ticketing.example/loop"
)

const (
	maxFreedAtOnce   = 50_000 // keys, so that a request stays within its timeout
	freePreview      = 20     // holds listed in a response
	maxHoldersListed = 1000   // names whose holds a response counts

	// recordTimeout limits how long a request waits for its events to reach HISTORY_LOG, counted from the
	// request's start. Waiting keeps the next request from overrunning the log; the limit lets keys be freed
	// while the log stalls.
	recordTimeout = 3 * time.Second
)

// handleFreeMatching serves POST /keys/free-matching, which takes two requests. The first only previews the
// matching holds, and returns their highest fencing token. The second passes that token as UpToToken and
// frees them. Tokens only grow, so a hold granted after the preview is never freed.
func (s *Server) handleFreeMatching(w http.ResponseWriter, r *http.Request) {
	var want api.FreeMatching
	accepted := s.acceptChange(w, r, &want)
	if !accepted {
		return
	}
	if want.Key+want.Prefix+want.Holder == "" {
		writeError(w, http.StatusBadRequest, "one of key, prefix and holder is required")
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), changeTimeout)
	defer cancel()
	recording, stop := context.WithTimeout(ctx, recordTimeout)
	defer stop()
	answer, holds, err := s.matchingHolds(ctx, &want)
	if err == nil && want.UpToToken != 0 {
		answer.Freed, err = s.source.FreeAll(ctx, holds)
		s.withError(err).Warn("operator request to free matching keys", "key", escapeLabel(want.Key), "prefix", escapeLabel(want.Prefix),
			"holder", escapeLabel(want.Holder), "freed", answer.Freed, "from", r.RemoteAddr)
		if s.history != nil {
			s.history.Flush(recording)
		}
	}
	if err != nil {
		s.writeKeys(w, nil, err)
		return
	}
	writeJSON(w, http.StatusOK, answer)
}

// matchingHolds counts the holds that match, and returns as many as one request frees. A key set (keys locked
// together) matches if any of its keys does, and counts at its first key. Keys that a waiting set has only
// reserved never match, nor do placeholders for holders forgotten in a crash (Granted is zero).
func (s *Server) matchingHolds(ctx context.Context, want *api.FreeMatching) (answer api.Matching, holds []loop.Lock, err error) {
	matches := func(key string) bool {
		return strings.HasPrefix(key, want.Prefix) && (want.Key == "" || key == want.Key)
	}
	answer.Holders = map[string]int{}
	answer.Paused = !s.source.PausedUntil().IsZero()
	now, keys := time.Now(), 0
	err = s.source.Locks(ctx, func(hold *loop.Lock) {
		switch {
		case !isGranted(hold):
			return
		case want.UpToToken != 0 && hold.Token > want.UpToToken:
			return
		case hold.Set == nil && !matches(string(hold.Key)):
			return
		case hold.Set != nil && (hold.Set[0] != string(hold.Key) || !slices.ContainsFunc(hold.Set, matches)):
			return
		}
		holder := s.holderName(hold.Name, hold.Connection)
		if !strings.Contains(holder, want.Holder) {
			return
		}
		answer.Holds++
		answer.LastToken = max(answer.LastToken, hold.Token)
		if answer.Holders[holder] > 0 || len(answer.Holders) < maxHoldersListed {
			answer.Holders[holder]++
		}
		if len(answer.First) < freePreview {
			answer.First = append(answer.First, s.describeKey(hold, now))
		}
		keys += max(1, len(hold.Set))
		answer.More = keys > maxFreedAtOnce
		if !answer.More {
			holds = append(holds, loop.Lock{Key: bytes.Clone(hold.Key), Set: hold.Set, Token: hold.Token})
		}
	})
	slices.SortFunc(answer.First, func(a, b api.Key) int { return cmp.Compare(a.Token, b.Token) })
	return answer, holds, err
}

// holderName returns the text that holder filters match: the name that the client gave, or else its address.
func (s *Server) holderName(name string, connection uint32) string {
	if name != "" {
		return name
	}
	c, _ := s.source.Connection(connection)
	return c.Label()
}
