// Package auth implements the handshake of a client connection. The server sends a greeting with a nonce, and
// the client proves that it knows a shared secret by answering with a digest of secret and nonce. Citations
// such as §8.1 refer to docs/reference/protocol.md.
//
//	server                                   client
//	NewNonce, AppendGreeting ──────────────▶ Login: ParseGreeting
//	Handshake.Step           ◀──────────────        AppendResponse
//
// v3.go has the handshake of protocol 3. [Secrets] holds the accepted secrets: file.go parses them, bearer.go checks
// HTTP tokens against them, and fingerprint.go lets cluster members compare them.
//
// The package never opens a connection or a file and never reads a clock: the caller supplies the received
// bytes, the contents of the secret file and a source of randomness, and enforces [Timeout]. It never prints a
// secret, not even in an error.
//
// The server's event loop and configuration call one side, the client and the load generator the other.
package auth
