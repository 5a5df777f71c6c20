// Package socket is all that the event loops need from an operating system: listeners, sockets that never
// block, a poller, and the signals and alarms that wake it. It knows no protocol. Package loop calls it.
//
// A build has one of two layers, with the same names, so no call goes through an interface:
//
//   - epoll*.go, on Linux: gnet's poller and raw system calls. It allocates nothing per request.
//   - portable*.go, elsewhere or with the build tag portable: the same behaviour on package net. It is for
//     development and for simulations in virtual time, never for production.
package socket

import "syscall"

// Interest says which events of a descriptor a Poller reports.
type Interest uint8

const (
	ForInput  Interest = iota // input, for as long as there is some
	ForBoth                   // input and room for output, likewise
	ForChange                 // each change once, and the end of the connection
)

// WouldBlock is the error of a Read without input, and of a Write without room.
const WouldBlock = syscall.EAGAIN

// sendBuffer is SO_SNDBUF of client connections: small, so that a client
// that does not read shows early.
const sendBuffer = 64 << 10
