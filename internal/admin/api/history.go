package api

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Event is a notable hold or a wait that timed out. A key set has one for each key.
type Event struct {
	Time          time.Time `json:"time"` // when it ended
	Key           string    `json:"key"`
	Name          string    `json:"name"`           // of the client, else its address; empty: not known
	User          string    `json:"user,omitempty"` // as in Key
	Ended         string    `json:"ended"`          // released, expired, kept, freed, canceled or timeout
	WaitedSeconds float64   `json:"waited_seconds"`
	HeldSeconds   float64   `json:"held_seconds"`
	Granted       time.Time `json:"granted,omitzero"` // zero for a timeout
	Mode
	SetSize int    `json:"set_size,omitempty"`
	Node    string `json:"node,omitempty"`
}

// Coverage says what one node contributes to an answer.
type Coverage struct {
	Node    string    `json:"node,omitempty"`
	Since   time.Time `json:"since,omitzero"`    // its records are complete from then on, but for Dropped
	Dropped uint64    `json:"dropped,omitempty"` // events that came too fast, since its start
	Error   string    `json:"error,omitempty"`   // why it contributes nothing
}

// Events is the answer of /history/events.
type Events struct {
	Matching int        `json:"matching"`
	Events   []Event    `json:"events"` // newest first
	Coverage []Coverage `json:"coverage"`

	// InProgress are holds and then waits, oldest first. Their Time is now, and Ended is empty.
	InProgress         []Event `json:"in_progress,omitempty"`
	MatchingInProgress int     `json:"matching_in_progress,omitempty"`
}

// Top is the answer of /history/top.
type Top struct {
	Keys     []TopKey   `json:"keys"` // longest total wait first
	Coverage []Coverage `json:"coverage"`
}

// TopKey is the contention of one key.
type TopKey struct {
	Key           string  `json:"key"`
	WaitedSeconds float64 `json:"waited_seconds"`
	Timeouts      int     `json:"timeouts"`
	Waiting       int     `json:"waiting,omitempty"` // now; WaitedSeconds has their waits so far
}

// Rank adds up the rows of each key, and returns the limit keys with the longest wait. It reuses rows.
func Rank(rows []TopKey, limit int) []TopKey {
	slices.SortFunc(rows, func(a, b TopKey) int { return strings.Compare(a.Key, b.Key) })
	sums := rows[:0]
	for _, row := range rows {
		if last := len(sums) - 1; last >= 0 && sums[last].Key == row.Key {
			sums[last].WaitedSeconds += row.WaitedSeconds
			sums[last].Timeouts += row.Timeouts
			sums[last].Waiting += row.Waiting
		} else {
			sums = append(sums, row)
		}
	}
	slices.SortFunc(sums, func(a, b TopKey) int {
		return cmp.Or(cmp.Compare(b.WaitedSeconds, a.WaitedSeconds), strings.Compare(a.Key, b.Key))
	})
	return sums[:min(limit, len(sums))]
}
