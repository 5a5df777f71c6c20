package state

import (
	"time"

	"ticketing.example/codec"
)

// PauseKey is a pseudo-key that is held while no key may be granted. Such a pause follows a disaster
// recovery, because clients may hold locks that the state lacks. No client can name this key. Storing the
// pause as a hold replicates and times it like any lease.
const PauseKey = "\npause"

// MaxPlainLease is the longest lease that an acquire can ask for.
const MaxPlainLease = codec.MaxLease * time.Second

// EncodeResume appends an entry of KindResume.
func EncodeResume(dst []byte, clock time.Duration) []byte {
	return appendHeader(dst, &Header{Kind: KindResume, Clock: clock})
}

// Pause returns the time on the lease clock until which no key may be granted. ok is false if there is no pause.
func (m *Machine) Pause() (until time.Duration, ok bool) {
	i, ok := m.holds.exclusive[PauseKey]
	if !ok {
		return 0, false
	}
	return m.holds.pages.at(i).Ends, true
}

func (m *Machine) resume() {
	if i, ok := m.holds.exclusive[PauseKey]; ok {
		m.holds.remove(i)
	}
}
