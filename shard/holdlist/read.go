package holdlist

import (
	"errors"

	"ticketing.example/internal/replica"
	"ticketing.example/lease"
)

// The errors of Read.
var (
	ErrIncomplete = errors.New("the page does not list all locks: they did not fit, or the last server was still pausing")
	ErrDamaged    = errors.New("the page is damaged")
)

// Read checks a list that an earlier run has left. It returns the last instant that the run has recorded, and the
// holds that had not expired then. They own their memory.
func Read(memory []byte) (clock lease.Instant, holds []Hold, err error) {
	if len(memory) < headerSize || (len(memory)-headerSize)%cellSize != 0 {
		return 0, nil, ErrDamaged
	}
	header, cells := layOut(memory)
	if header.state == incomplete {
		return 0, nil, ErrIncomplete
	}
	reading, ok := header.clock.get(clockSalt)
	if !ok || header.state != complete {
		return 0, nil, ErrDamaged
	}
	clock = lease.Instant(reading)
	for i := range cells {
		if cells[i].token == noToken {
			continue
		}
		h, ok := readHold(cells, &cells[i])
		if !ok {
			return 0, nil, ErrDamaged
		}
		if h.Deadline > clock {
			holds = append(holds, h)
		}
	}
	return clock, holds, nil
}

// readHold returns the hold that begins in c, or false if it is damaged.
func readHold(cells []cell, c *cell) (h Hold, ok bool) {
	text, ok := readText(cells, c)
	if !ok {
		return h, false
	}
	h = Hold{Keys: text[c.clientSize:], Token: c.token, Granted: c.granted}
	h.Terms.Limit = c.limit
	if c.clientSize != 0 {
		h.Terms.Client = replica.Client(text[:c.clientSize])
		h.Terms.Owner = c.owner
	}
	expiry, ok := c.expiry.get(h.checksum())
	h.Deadline, h.Terms.Kept = unpackExpiry(expiry)
	return h, ok && h.Terms.Allow(h.Keys)
}

// readText returns a copy of the text that begins in c, or false if its size or a link is out of range.
func readText(cells []cell, c *cell) ([]byte, bool) {
	size := int(c.clientSize) + int(c.keysSize)
	if size > maxCells*textSize {
		return nil, false
	}
	text := make([]byte, size)
	for filled := copy(text, c.text[:]); filled < size; filled += copy(text[filled:], c.text[:]) {
		if c.next == 0 || int(c.next) > len(cells) {
			return nil, false
		}
		c = &cells[c.next-1]
	}
	return text, true
}
