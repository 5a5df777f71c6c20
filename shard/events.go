package shard

// Event is the outcome of a request that was Parked or Pending. That of a pending
// acquire may be Parked; then another event follows.
type Event struct {
	Owner        uint64
	Token        uint64 // of a grant or an extension; else 0
	Session      Session
	keyAt        uint32 // where the key or the key set starts in the shard's arena
	keyLen       uint16
	Kind         Outcome
	Answers      Answers
	Tag          uint8
	LeaseSeconds uint8 // that the attempt asked for
}

// Answers says what an Event answers.
type Answers uint8

const (
	AWait       Answers = iota // that was Parked
	AnAcquire                  // that was Pending
	AnExtension                // that was Pending
)

// A burst of more events than this gives their memory back when they are
// cleared.
const maxRetainedEvents = 4096

// Events returns what happened to parked attempts since ClearEvents, in order;
// tokens rise along it. The slice is the shard's and stays as it is until
// ClearEvents. Events of later commands are in the next slice.
func (s *Shard) Events() []Event { return s.events }

// EventKey returns the key of an event of Events. The bytes are the shard's and
// stay as they are until ClearEvents.
func (s *Shard) EventKey(e *Event) []byte {
	return s.arena[e.keyAt : e.keyAt+uint32(e.keyLen)]
}

// ClearEvents forgets the events; the caller has handled them.
func (s *Shard) ClearEvents() {
	if len(s.events) > maxRetainedEvents {
		s.events, s.arena = nil, nil
	}
	s.events = s.events[:0]
	s.arena = s.arena[:0]
}

func (s *Shard) emit(e Event, keys []byte) {
	e.keyAt, e.keyLen = uint32(len(s.arena)), uint16(len(keys))
	s.events = append(s.events, e)
	s.arena = append(s.arena, keys...)
}
