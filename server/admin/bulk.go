package admin

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/loop"
)

const (
	maxFreedAtOnce   = 50_000 // keys, so that a request stays within its timeout
	freedPerCursor   = 10_000 // keys of a request with a cursor: a lost answer leaves only their fate unknown
	freePreview      = 20     // holds listed in a response
	maxHoldersListed = 1000   // names whose holds a response counts

	// recordTimeout limits how long a request waits for its events to reach HISTORY_LOG, counted from the
	// request's start. Waiting keeps the next request from overrunning the log; the limit lets keys be freed
	// while the log stalls.
	recordTimeout = 3 * time.Second
)

// cursorFormat is a loop.Cursor in the API.
const cursorFormat = "%x.%x.%x.%x"

func formatCursor(c loop.Cursor) string {
	return fmt.Sprintf(cursorFormat, c.Started, c.Epoch, c.Loop, c.Entry)
}

// parseCursor returns the beginning for an empty text.
func parseCursor(text string) (c loop.Cursor, err error) {
	if text == "" {
		return c, nil
	}
	if _, err := fmt.Sscanf(text, cursorFormat, &c.Started, &c.Epoch, &c.Loop, &c.Entry); err != nil {
		return c, fmt.Errorf("cursor is %q: must be that of the previous answer", text)
	}
	return c, nil
}

// handleFreeMatching serves POST /keys/free-matching. The first request only previews the matching holds, and
// returns their highest fencing token. The next ones pass that token as UpToToken, and each frees a batch. Tokens
// only grow, so a hold granted after the preview is never freed. With the cursor of the previous answer, a batch
// goes on where the last one ended, so that all of them together scan the keys once.
func (s *Server) handleFreeMatching(w http.ResponseWriter, r *http.Request) {
	var want api.FreeMatching
	decoded := decodeChange(w, r, &want)
	if !decoded {
		return
	}
	if want.Key+want.Prefix+want.Holder == "" {
		writeError(w, http.StatusBadRequest, "one of key, prefix and holder is required")
		return
	}
	from, err := parseCursor(want.Cursor)
	if err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), changeTimeout)
	defer cancel()
	if want.UpToToken == 0 {
		preview, err := s.previewMatching(ctx, &want)
		s.writeRead(w, preview, err)
		return
	}
	recording, stop := context.WithTimeout(ctx, recordTimeout)
	defer stop()
	answer, holds, err := s.nextBatch(ctx, &want, from)
	if err != nil { // nothing is freed so far
		s.writeRead(w, nil, err)
		return
	}
	answer.Freed, err = s.source.FreeAll(ctx, holds)
	s.withError(err).Warn("operator request to free matching keys", "key", escapeLabel(want.Key), "prefix", escapeLabel(want.Prefix),
		"holder", escapeLabel(want.Holder), "freed", answer.Freed, "from", r.RemoteAddr)
	if s.history != nil {
		s.history.Flush(recording)
	}
	s.writeChange(w, answer, err)
}

// previewMatching describes all holds that match.
func (s *Server) previewMatching(ctx context.Context, want *api.FreeMatching) (*api.Matching, error) {
	answer := &api.Matching{Holders: map[string]int{}, Paused: !s.source.PausedUntil().IsZero(), Cursor: formatCursor(loop.Cursor{})}
	now, keys := time.Now(), 0
	err := s.source.Locks(ctx, func(hold *loop.Lock) {
		if !s.isToBeFreed(want, hold) {
			return
		}
		answer.Holds++
		answer.LastToken = max(answer.LastToken, hold.Token)
		holder := s.holderName(hold.Name, hold.Connection)
		if answer.Holders[holder] > 0 || len(answer.Holders) < maxHoldersListed {
			answer.Holders[holder]++
		}
		if len(answer.First) < freePreview {
			answer.First = append(answer.First, s.describeKey(hold, now))
		}
		keys += max(1, len(hold.Set))
	})
	answer.More = keys > maxFreedAtOnce
	slices.SortFunc(answer.First, func(a, b api.Key) int { return cmp.Compare(a.Token, b.Token) })
	return answer, err
}

// nextBatch returns as many matching holds as one request frees, and the answer without the number that was freed.
func (s *Server) nextBatch(ctx context.Context, want *api.FreeMatching, from loop.Cursor) (answer *api.Matching, holds []loop.Lock, err error) {
	answer = &api.Matching{LastToken: want.UpToToken, Paused: !s.source.PausedUntil().IsZero()}
	room := maxFreedAtOnce
	if want.Cursor != "" {
		room = freedPerCursor
	}
	next, err := s.source.LocksFrom(ctx, from, func(hold *loop.Lock) bool {
		if hold.Token > want.UpToToken || !s.isToBeFreed(want, hold) {
			return true
		}
		room -= max(1, len(hold.Set))
		if room < 0 {
			return false
		}
		holds = append(holds, loop.Lock{Key: bytes.Clone(hold.Key), Set: hold.Set, Token: hold.Token})
		return true
	})
	answer.Holds, answer.More = len(holds), room < 0
	if answer.More {
		answer.Cursor = formatCursor(next)
	}
	return answer, holds, err
}

// isToBeFreed reports whether a hold passes the filters. A key set (keys locked together) does if any of its keys
// does, and counts at its first key. Keys that a waiting set has only reserved never pass, nor do placeholders for
// holders forgotten in a crash.
func (s *Server) isToBeFreed(want *api.FreeMatching, hold *loop.Lock) bool {
	matches := func(key string) bool {
		return strings.HasPrefix(key, want.Prefix) && (want.Key == "" || key == want.Key)
	}
	switch {
	case !isGranted(hold):
		return false
	case hold.Set == nil && !matches(string(hold.Key)):
		return false
	case hold.Set != nil && (hold.Set[0] != string(hold.Key) || !slices.ContainsFunc(hold.Set, matches)):
		return false
	}
	return want.Holder == "" || strings.Contains(s.holderName(hold.Name, hold.Connection), want.Holder)
}

// holderName returns the text that holder filters match: the name that the client gave, or else its address.
func (s *Server) holderName(name string, connection uint32) string {
	if name != "" {
		return name
	}
	c, _ := s.source.Connection(connection)
	return c.Label()
}
