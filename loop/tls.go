package loop

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/valyala/bytebufferpool"
)

// With a certificate every connection speaks TLS (§8.7). The handshake runs on a
// goroutine of its own (tlshandshake.go). After it the loop feeds the same tls.Conn
// with one whole record at a time. Frames and replies are the same as without TLS.

// Constants of the record layer (RFC 8446 5.1, RFC 5246 6.2).
const (
	recordHeader    = 5                     // bytes: type, version, length
	recordHandshake = 22                    // the type of the first record of every TLS connection
	recordData      = 16 << 10              // bytes of data in a record at most
	recordSealed    = 18 << 10              // bytes behind the header at most, in the version that allows most
	clearBuffer     = recordData + maxFrame // a record's data, behind a frame or a line that is not whole
)

// encryption is the TLS of a session.
type encryption struct {
	conn *tls.Conn
	pipe pipe

	clear   []byte // decrypted input that is not a whole frame, or that has to wait
	empty   int    // bytes of records since the last one with data
	covered int    // bytes of output.frames that are in a record of pipe.out
	sealed  int    // where that record ends
	ended   bool   // the client has sent close_notify: its last byte
	silent  bool   // close_notify or an alert is the last record that may be sent
}

// pipe is the connection below the tls.Conn: the socket during the handshake, memory
// after it.
type pipe struct {
	handshake *handshake // nil when it is done
	in        []byte     // one record to decrypt
	out       *bytebufferpool.ByteBuffer
	spare     *buffers // where out comes from; nil until a loop has the session
	sent      int      // bytes of out that were sent
}

// errNoRecord is the error of a read behind the record. crypto/tls keeps any error but a
// temporary one, and then the connection would be over.
var errNoRecord error = noRecord{}

type noRecord struct{}

func (noRecord) Error() string   { return "no further record is there" }
func (noRecord) Timeout() bool   { return true }
func (noRecord) Temporary() bool { return true }

var errEmptyRecords = errors.New("too many records without data")

// Read implements net.Conn.
func (p *pipe) Read(b []byte) (int, error) {
	if p.handshake != nil {
		return p.handshake.read(b)
	}
	if len(p.in) == 0 {
		return 0, errNoRecord
	}
	n := copy(b, p.in)
	p.in = p.in[n:]
	return n, nil
}

// Write implements net.Conn.
func (p *pipe) Write(b []byte) (int, error) {
	if p.handshake != nil {
		return p.handshake.write(b)
	}
	if p.out == nil {
		p.out = p.spare.get()
	}
	return p.out.Write(b)
}

// The rest of net.Conn. crypto/tls sets a deadline before close_notify; writing to
// memory does not wait.

func (*pipe) Close() error                     { return nil }
func (*pipe) LocalAddr() net.Addr              { return nil }
func (*pipe) RemoteAddr() net.Addr             { return nil }
func (*pipe) SetDeadline(time.Time) error      { return nil }
func (*pipe) SetReadDeadline(time.Time) error  { return nil }
func (*pipe) SetWriteDeadline(time.Time) error { return nil }

// recordSize returns the length of the record that b begins with, or 0 while its
// header is not whole. Of a record that is too long, or of no version of TLS, the
// header is enough: crypto/tls refuses it for that.
func recordSize(b []byte) int {
	if len(b) < recordHeader {
		return 0
	}
	n := int(binary.BigEndian.Uint16(b[recordHeader-2:]))
	if n > recordSealed || b[1] != 3 {
		n = 0
	}
	return recordHeader + n
}

// takeRecords serves the frames in the whole records of b. It returns the length of
// these records, and whether there was a whole frame. It stops early as takeFrames
// does.
func (l *loop) takeRecords(s *session, b []byte) (used int, whole bool) {
	t := s.tls
	if len(t.clear) > 0 {
		whole = l.takeClear(s, append(l.clear[:0], t.clear...))
	}
	for s.state <= open && s.pause == running {
		if s.isFull() { // also by a client that only asks for new keys
			s.pause = untilRead
			l.touch(s)
			break
		}
		size := recordSize(b[used:])
		if size == 0 || used+size > len(b) {
			break
		}
		clear, err := l.decrypt(s, b[used:used+size])
		used += size
		switch {
		case err == nil:
			whole = l.takeClear(s, clear) || whole
		case err == io.EOF:
			t.ended = true
			l.handleLastByte(s)
		case err != errNoRecord:
			l.breakTLS(s, err)
		}
	}
	return used, whole
}

// breakTLS ends a session whose TLS has failed. If crypto/tls has written an alert, it is
// the last record that the client gets.
func (l *loop) breakTLS(s *session, err error) {
	s.tls.silent = true
	l.srv.logLimited(&l.srv.endLog[EndTLS], slog.LevelWarn, "connection closed: its TLS is broken", "client", s.addr.String(), "error", err)
	l.endSession(s, EndTLS)
}

// takeClear serves the frames in decrypted input and keeps the rest.
func (l *loop) takeClear(s *session, clear []byte) (whole bool) {
	n := l.takeFrames(s, clear)
	t := s.tls
	if n == len(clear) && cap(t.clear) > maxFrame {
		t.clear = nil // the memory of a burst is not kept
	} else {
		t.clear = append(t.clear[:0], clear[n:]...)
	}
	return n > 0
}

// decrypt decrypts one record behind the rest of the records before it. Messages of
// crypto/tls itself, about new keys or in an alert, go into pipe.out. The error is
// errNoRecord for a record without data.
func (l *loop) decrypt(s *session, record []byte) (clear []byte, err error) {
	t := s.tls
	clear = append(l.clear[:0], t.clear...)
	t.pipe.in = record
	l.parsing = true
	n, err := t.conn.Read(clear[len(clear):cap(clear)])
	l.parsing = false
	t.pipe.in = nil
	if t.pipe.out != nil {
		l.touch(s)
	}
	if n > 0 {
		t.empty = 0
		return clear[:len(clear)+n], nil
	}
	if t.empty += len(record); t.empty > emptyRecords && err == errNoRecord {
		err = errEmptyRecords
	}
	return nil, err
}

// nextRecord returns the records that are to be written next. When there are none it
// encrypts frames, as many as one record holds: then it is known which frames a client has
// got. When there are no frames either and the output is complete, it encrypts close_notify,
// so that the client knows that nothing was cut off.
func (l *loop) nextRecord(s *session) []byte {
	t := s.tls
	if t.pipe.out == nil && !t.silent {
		switch {
		case s.out.frames != nil:
			unsent := s.out.frames.B[s.out.sent:]
			t.covered = min(len(unsent), recordData)
			if _, err := t.conn.Write(unsent[:t.covered]); err != nil {
				l.breakTLS(s, err)
			}
			if t.pipe.out != nil {
				t.sealed = len(t.pipe.out.B)
			}
		case s.state == flushing:
			t.silent = true
			_ = t.conn.CloseWrite()
		}
	}
	if t.pipe.out == nil {
		return nil
	}
	return t.pipe.out.B[t.pipe.sent:]
}

// sentRecords takes note that n more bytes were sent. The client can read nothing of
// a record before it has all of it, so frames are sent when their record is.
func (l *loop) sentRecords(s *session, n int) {
	t := s.tls
	t.pipe.sent += n
	if t.covered > 0 && t.pipe.sent >= t.sealed {
		l.sentFrames(&s.out, t.covered)
		t.covered = 0
	}
	if t.pipe.sent == len(t.pipe.out.B) {
		t.free()
	}
}

func (t *encryption) free() {
	if t.pipe.out != nil {
		t.pipe.spare.put(t.pipe.out)
	}
	t.pipe.out, t.pipe.sent = nil, 0
}

// speaksTLS reports whether a client without TLS sends the beginning of a handshake.
// No line of §8 and no frame begins like that.
func speaksTLS(s *session, b []byte) bool { return s.tls == nil && b[0] == recordHandshake }

// hintTLS logs that a refused client speaks TLS, if it seems to.
func (l *loop) hintTLS(s *session, b []byte) {
	if speaksTLS(s, b) {
		l.srv.logLimited(&l.srv.noTLS, slog.LevelWarn, "connection refused: the client speaks TLS, and TLS_CERT_FILE is not set", "client", s.addr.String())
	}
}

// prepareTLS returns the configuration for TLS that the server uses.
func prepareTLS(given *tls.Config) (*tls.Config, error) {
	if given == nil {
		return nil, nil
	}
	if len(given.Certificates) == 0 && given.GetCertificate == nil && given.GetConfigForClient == nil {
		return nil, errors.New("TLS without a certificate")
	}
	cfg := given.Clone()
	cfg.MinVersion = max(cfg.MinVersion, tls.VersionTLS12)
	// What nextRecord writes is one record.
	cfg.DynamicRecordSizingDisabled = true
	return cfg, nil
}

// notAfter is when the first of the certificates ends; zero when that is not known.
func notAfter(cfg *tls.Config) (first time.Time) {
	for _, c := range cfg.Certificates {
		if c.Leaf != nil && (first.IsZero() || c.Leaf.NotAfter.Before(first)) {
			first = c.Leaf.NotAfter
		}
	}
	return first
}

// SetTLS replaces certificates and authorities (§8.7). Connections that are there live
// on. Earlier TLS sessions are not resumed, so a client whose authority is gone must
// show a certificate again. TLS cannot be switched on or off while serving.
func (srv *Server) SetTLS(given *tls.Config) error {
	cfg, err := prepareTLS(given)
	if err != nil {
		return err
	}
	if (cfg == nil) != (srv.tls.Load() == nil) {
		return errors.New("TLS cannot be switched on or off while serving")
	}
	srv.tls.Store(cfg)
	return nil
}
