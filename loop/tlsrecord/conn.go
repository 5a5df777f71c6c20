// Package tlsrecord lets an event loop use crypto/tls without waiting: after the handshake, a Conn
// decrypts one whole record at a time, and encrypts into memory. Its caller reads and writes the socket.
package tlsrecord

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
)

// Constants of the record layer (RFC 8446 5.1, RFC 5246 6.2).
const (
	Header    = 5        // bytes: type, version, length
	Handshake = 22       // the type of the first record of every TLS connection
	MaxData   = 16 << 10 // bytes of data in a record at most
	MaxSealed = 18 << 10 // largest encrypted payload in any TLS version
)

// maxEmptyBytes limits the bytes of consecutive records without application data. It allows dozens of key
// updates, but not an endless handshake message, of which crypto/tls would buffer up to 64 KiB.
const maxEmptyBytes = 4096

var errEmptyRecords = errors.New("too many records without data")

// Size returns the length of the record at the front of b, or 0 while its header is incomplete. For a record
// that is too long or has an invalid version it returns Header, because crypto/tls rejects it from the header
// alone.
func Size(b []byte) int {
	if len(b) < Header {
		return 0
	}
	n := int(binary.BigEndian.Uint16(b[Header-2:]))
	if n > MaxSealed || b[1] != 3 {
		n = 0
	}
	return Header + n
}

// Conn is the server's side of a TLS connection. It is not safe for concurrent use.
//
// To read, the caller frames records with Size and passes each to Open. To write, it calls Seal, writes Unsent
// to the socket, and reports the progress to Sent. At most one data record is buffered at a time, so Sent can
// tell exactly which plaintext has left.
type Conn struct {
	conn *tls.Conn
	pipe pipe

	emptyBytes  int  // bytes of records received since the last one with data
	sealedData  int  // plaintext bytes in the data record in pipe.out
	sealedEnd   int  // offset in pipe.out at which that record ends
	sent        int  // bytes of pipe.out that were sent
	writeClosed bool // close_notify or an alert was produced; no record may follow
}

// Accept performs the blocking handshake. A read of socket must never return bytes past the end of a record.
// cfg must have DynamicRecordSizingDisabled, so that Seal writes one record.
func (c *Conn) Accept(socket io.ReadWriter, cfg *tls.Config) error {
	c.pipe.socket, c.conn = socket, tls.Server(&c.pipe, cfg)
	err := c.conn.Handshake()
	c.pipe.socket = nil
	return err
}

// State is the result of the handshake.
func (c *Conn) State() tls.ConnectionState { return c.conn.ConnectionState() }

// UseBuffers sets the pool of output buffers. It must be called before Open or Seal.
func (c *Conn) UseBuffers(b Buffers) { c.pipe.buffers = b }

// Open decrypts one record into data, which must have room for MaxData. It returns 0 for a record without
// data, and io.EOF for close_notify. A key update or an error can leave output in Unsent. After an error other
// than io.EOF, Seal does nothing.
func (c *Conn) Open(data, record []byte) (int, error) {
	c.pipe.in = record
	n, err := c.conn.Read(data)
	c.pipe.in = nil
	if n > 0 {
		c.emptyBytes = 0
		return n, nil
	}
	c.emptyBytes += len(record)
	if err == errNoRecord {
		if c.emptyBytes <= maxEmptyBytes {
			return 0, nil
		}
		err = errEmptyRecords
	}
	if err != nil && err != io.EOF {
		c.writeClosed = true
	}
	return 0, err
}

// Seal encrypts up to MaxData bytes of data into one record. It does nothing while earlier output is unsent.
func (c *Conn) Seal(data []byte) error {
	if c.pipe.out != nil || c.writeClosed {
		return nil
	}
	c.sealedData = min(len(data), MaxData)
	_, err := c.conn.Write(data[:c.sealedData])
	if err != nil {
		c.writeClosed = true
	}
	c.sealedEnd = c.Buffered()
	return err
}

// SealCloseNotify is Seal for close_notify, which tells the client that nothing was cut off.
func (c *Conn) SealCloseNotify() {
	if c.pipe.out == nil && !c.writeClosed {
		c.writeClosed = true
		_ = c.conn.CloseWrite()
	}
}

// Unsent returns the bytes to write next.
func (c *Conn) Unsent() []byte {
	if c.pipe.out == nil {
		return nil
	}
	return c.pipe.out.B[c.sent:]
}

// Sent records that n bytes of Unsent were written. It returns the plaintext length of Seal's record once the
// whole record is written, and otherwise 0, because the client cannot decrypt a partial record.
func (c *Conn) Sent(n int) (data int) {
	c.sent += n
	if c.sent >= c.sealedEnd {
		data, c.sealedData = c.sealedData, 0
	}
	if c.sent == len(c.pipe.out.B) {
		c.Free()
	}
	return data
}

// Buffered is how many bytes of output are in memory.
func (c *Conn) Buffered() int {
	if c.pipe.out == nil {
		return 0
	}
	return len(c.pipe.out.B)
}

// Ended reports whether the last record was sent.
func (c *Conn) Ended() bool { return c.writeClosed && c.pipe.out == nil }

// Free discards the buffered output, and returns its buffer to the pool.
func (c *Conn) Free() {
	if c.pipe.out != nil {
		c.pipe.buffers.Put(c.pipe.out)
	}
	c.pipe.out, c.sent = nil, 0
}
