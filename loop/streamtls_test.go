package loop

import (
	"bytes"
	"crypto/tls"
	"net"
	"time"

	"ticketing.example/loop/tlsrecord"
)

// unsentRecord is a record that is sealed and not yet sent whole.
type unsentRecord struct {
	begin, end int // where in the buffer of the bufferingConn; begin is negative once a part is sent
	plaintext  []byte
}

// handshakeTLS makes the handshake.
func (s *stream) handshakeTLS(version uint16) error {
	s.wire = &bufferingConn{strictEOFConn: strictEOFConn{net.Conn(s.conn)}}
	s.tls = tls.Client(s.wire, &tls.Config{InsecureSkipVerify: true, MaxVersion: version, DynamicRecordSizingDisabled: true})
	_ = s.conn.SetDeadline(time.Now().Add(replyTimeout))
	err := s.tls.Handshake()
	_ = s.conn.SetDeadline(time.Time{})
	s.wire.startBuffering()
	return err
}

// seal makes records of b.
func (s *stream) seal(b []byte) {
	for len(b) > 0 {
		n, begin := min(len(b), tlsrecord.MaxData), s.wire.buffered()
		_, _ = s.tls.Write(b[:n])
		s.unsentRecords = append(s.unsentRecords, unsentRecord{begin, s.wire.buffered(), bytes.Clone(b[:n])})
		b = b[n:]
	}
}

// sealCloseNotify makes the record of close_notify.
func (s *stream) sealCloseNotify() {
	begin := s.wire.buffered()
	_ = s.tls.CloseWrite()
	s.unsentRecords = append(s.unsentRecords, unsentRecord{begin, s.wire.buffered(), nil})
}

// transmit sends at most n bytes of the unsent records. A record's requests count as sent once all of it is; until then
// it counts as a partial frame.
func (s *stream) transmit(n int) {
	b := s.wire.take(n)
	if len(b) == 0 {
		return
	}
	s.checker.mu.Lock()
	whole := 0
	for whole < len(s.unsentRecords) && s.unsentRecords[whole].end <= len(b) {
		s.recordSent(s.unsentRecords[whole].plaintext)
		s.partialRecord = false
		whole++
	}
	s.unsentRecords = s.unsentRecords[whole:]
	for i := range s.unsentRecords {
		s.unsentRecords[i].begin -= len(b)
		s.unsentRecords[i].end -= len(b)
	}
	if len(s.unsentRecords) > 0 && s.unsentRecords[0].begin < 0 {
		if !s.partialRecord && len(s.rest) == 0 && !s.authenticating {
			s.begun = s.checker.srv.clock()
		}
		s.partialRecord = true
	}
	s.checker.mu.Unlock()
	_, _ = s.conn.Write(b) // the server may have ended it: the reader sees that
}
