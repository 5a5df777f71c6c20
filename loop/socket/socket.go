// Package socket is the event loops' interface to the operating system: listeners, non-blocking sockets, a
// poller, and the wake-ups and timers that interrupt it. It knows no protocol. Package loop calls it. Citations such
// as §1.9 refer to docs/reference/protocol.md.
//
// Build tags select one of two implementations with the same API, so no call goes through an interface:
//
//   - epoll*.go, on Linux: gnet's poller and raw system calls. It allocates nothing per request.
//   - portable*.go, elsewhere or with the build tag portable: the same behaviour on package net. It is for
//     development and for simulations in virtual time, never for production.
package socket

import "syscall"

// Interest says which events of a descriptor a Poller reports.
type Interest uint8

const (
	ForInput      Interest = iota // readable; level-triggered
	ForBoth                       // readable or writable; level-triggered
	EdgeTriggered                 // readable, writable or closed; edge-triggered
)

// WouldBlock is the error of a Read without input, and of a Write without room.
const WouldBlock = syscall.EAGAIN

// sendBuffer is SO_SNDBUF of client connections. It is small, so that a client that stops reading is detected early.
const sendBuffer = 64 << 10
