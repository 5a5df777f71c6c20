// Package codec implements the wire formats: it parses frames in place and appends them to a caller's buffer.
// Citations such as §1.6 refer to docs/reference/protocol.md, and such as E7 to
// docs/reference/protocol-extensions.md.
//
// The server speaks three wire protocols: protocol 1, protocol 1 with extensions, and protocol 3. A frame of
// protocol 1 is a one-byte op, a fixed-size binary header, a text (usually the key) and '\n'. A client opts in to
// the extensions with a hello, and to their second version, level 2, with a second hello.
//
// The server's event loop uses [Wire], which hides the differences: it parses each request into a [Command], and
// encodes each [Result] as a reply. A client calls the request appenders, and then [ParseReply], [ParseExtendedReply]
// or [ParseReply2], according to the hellos that it has sent.
//
// Every parser examines the bytes received so far and has three outcomes: one complete frame, "need more", or
// malformed. Parsers never retain the input, so a stream may be split anywhere: the caller prepends the
// unconsumed bytes to the next read and calls again. Keys and texts alias the input, and are valid only as
// long as the caller's buffer is.
//
// Acquires, releases and their replies allocate only when a caller's buffer has to grow. The package does no
// I/O and reads no clock: the caller must detect EOF inside a frame, and the 5 s frame timeout (§1.6).
//
// Reading order: op.go, request.go and reply.go are protocol 1. extensions.go and level2.go add the two levels of
// its extensions, and dialect.go the acquires of 0.3 clients. v3.go and v3client.go are protocol 3. command.go joins
// them for the server.
package codec
