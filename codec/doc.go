// Package codec implements the wire format: it parses frames in place and appends them to a caller's buffer. A
// frame of protocol 1 is a one-byte op (op.go), a fixed-size binary header, a text (usually the key) and '\n'.
// Citations such as §1.6 refer to docs/reference/protocol.md, and such as E7 to
// docs/reference/protocol-extensions.md.
//
// Every parser examines the bytes received so far and has three outcomes: one complete frame, "need more", or
// malformed. Parsers never retain the input, so a stream may be split anywhere: the caller prepends the
// unconsumed bytes to the next read and calls again. Keys and texts alias the input, and are valid only as
// long as the caller's buffer is.
//
// Acquires, releases and their replies allocate only when a caller's buffer has to grow. The package does no
// I/O and reads no clock: the caller must detect EOF inside a frame, and the 5 s frame timeout (§1.6).
//
// The server's event loop uses [Wire]. The client and the load generator call the request appenders and
// [ParseReply].
package codec
