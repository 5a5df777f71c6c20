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
	MaxSealed = 18 << 10 // bytes behind the header at most, in the version that allows most
)

// maxEmptyBytes is how many bytes of records without data a client may send in a row: dozens of new
// keys, and not a message that never ends and that crypto/tls would keep up to 64 KiB of.
const maxEmptyBytes = 4096

var errEmptyRecords = errors.New("too many records without data")

// Size returns the length of the record that b begins with, or 0 while its
// header is not whole. Of a record that is too long, or of no version of TLS, the
// header is enough: crypto/tls refuses it for that.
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

// Conn is the server's side of a connection. It has no lock.
type Conn struct {
	conn *tls.Conn
	pipe pipe

	emptyBytes  int  // bytes of records since the last one with data
	sealedData  int  // bytes of data that are in a record of pipe.out
	sealedEnd   int  // where that record ends
	sent        int  // bytes of pipe.out that were sent
	writeClosed bool // close_notify or an alert is the last record that may be sent
}

// Accept makes the handshake on a socket, which must return no byte behind a record. cfg must have
// DynamicRecordSizingDisabled, so that Seal writes one record.
func (c *Conn) Accept(socket io.ReadWriter, cfg *tls.Config) error {
	c.pipe.socket, c.conn = socket, tls.Server(&c.pipe, cfg)
	err := c.conn.Handshake()
	c.pipe.socket = nil
	return err
}

// State is the result of the handshake.
func (c *Conn) State() tls.ConnectionState { return c.conn.ConnectionState() }

// UseBuffers says where the memory for output comes from. It must be called before Open or Seal.
func (c *Conn) UseBuffers(b Buffers) { c.pipe.buffers = b }

// Open decrypts one record into data, which has room for MaxData. It returns 0 for a record without data,
// and io.EOF for close_notify. New keys and errors can leave output to be sent. After any other error, Seal does nothing.
func (c *Conn) Open(data, record []byte) (int, error) {
	c.pipe.in = record
	n, err := c.conn.Read(data)
	c.pipe.in = nil
	if n > 0 {
		c.emptyBytes = 0
		return n, nil
	}
	if c.emptyBytes += len(record); err == errNoRecord {
		if c.emptyBytes <= maxEmptyBytes {
			return 0, nil
		}
		err = errEmptyRecords
	}
	c.writeClosed = c.writeClosed || err != nil && err != io.EOF
	return 0, err
}

// Seal encrypts as much of data as one record holds, unless earlier records are still to be sent.
func (c *Conn) Seal(data []byte) error {
	if c.pipe.out != nil || c.writeClosed {
		return nil
	}
	c.sealedData = min(len(data), MaxData)
	_, err := c.conn.Write(data[:c.sealedData])
	c.writeClosed, c.sealedEnd = err != nil, c.Buffered()
	return err
}

// SealEnd is Seal for close_notify, which tells the client that nothing was cut off.
func (c *Conn) SealEnd() {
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

// Sent takes note that n bytes of Unsent were written, and returns how many bytes of Seal's data that completes.
// The client can read nothing of a record before it has all of it.
func (c *Conn) Sent(n int) (data int) {
	if c.sent += n; c.sent >= c.sealedEnd {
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

// Free drops the output, and returns its memory.
func (c *Conn) Free() {
	if c.pipe.out != nil {
		c.pipe.buffers.Put(c.pipe.out)
	}
	c.pipe.out, c.sent = nil, 0
}
