// Package floor is a baseline server that gives a lower bound on the cost of any lock server. It polls sockets
// with gnet's netpoll, parses frames, grants every request, and writes once per read. It has no lock table,
// timer or queue, so its cost is that of the kernel and the poller. Command compare runs it as a separate
// process.
package floor

import (
	"fmt"
	"io"
	"net"
	"os"
	"unsafe"

	"github.com/panjf2000/gnet/v2/pkg/netpoll"
	"golang.org/x/sys/unix"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// readBuffer equals the real server's read buffer (docs/reference/protocol.md §7).
const readBuffer = 4096

// Serve prints the line "client HOST:PORT" and serves until the process exits.
func Serve() error {
	poller, err := netpoll.OpenPoller()
	if err != nil {
		return err
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Println("client", ln.Addr())
	ended := make(chan error, 2)
	go func() { ended <- poller.Polling((&server{rest: map[int][]byte{}}).handle) }()
	go func() { ended <- accept(ln.(*net.TCPListener), poller) }()
	return <-ended
}

// accept gives each connection to the poller. The socket is duplicated, because
// Go polls the original.
func accept(ln *net.TCPListener, poller *netpoll.Poller) error {
	for {
		conn, err := ln.AcceptTCP()
		if err != nil {
			return err
		}
		if _, err := io.WriteString(conn, auth.OpenGreeting); err != nil {
			return err
		}
		file, err := conn.File()
		if err != nil {
			return err
		}
		fd, err := unix.FcntlInt(file.Fd(), unix.F_DUPFD_CLOEXEC, 0)
		if err == nil {
			err = unix.SetNonblock(fd, true)
		}
		if err == nil {
			err = poller.AddRead(&netpoll.PollAttachment{FD: fd}, false)
		}
		if err != nil {
			return os.NewSyscallError("accept", err)
		}
		file.Close()
		conn.Close()
	}
}

type server struct {
	in    [2 * readBuffer]byte
	out   []byte
	rest  map[int][]byte // incomplete frame from the last read, by descriptor
	token uint64
}

// handle reads once from a client and answers all whole frames.
func (s *server) handle(fd int, _ netpoll.IOEvent, _ netpoll.IOFlags) error {
	kept := 0
	if rest := s.rest[fd]; len(rest) > 0 {
		kept = copy(s.in[:], rest)
	}
	n := call(unix.SYS_READ, fd, s.in[kept:kept+readBuffer])
	if n <= 0 {
		if n == 0 {
			delete(s.rest, fd)
			_ = unix.Close(fd)
		}
		return nil
	}
	in := s.in[:kept+n]
	s.out = s.out[:0]
	var r codec.Request
	for len(in) > 0 {
		n, reason := codec.ParseRequest(in, &r)
		if n == 0 || reason != codec.ReasonNone {
			break
		}
		switch r.Op {
		case codec.OpAcquire:
			s.token++
			s.out = codec.AppendGranted(s.out, s.token, r.ID, r.Key)
		case codec.OpRelease:
			s.out = codec.AppendReleased(s.out, r.ID, r.Key)
		}
		in = in[n:]
	}
	if len(in) > 0 || kept > 0 {
		s.rest[fd] = append(s.rest[fd][:0], in...)
	}
	if len(s.out) > 0 {
		call(unix.SYS_WRITE, fd, s.out)
	}
	return nil
}

// call reads or writes a non-blocking socket with a raw system call, which bypasses Go's scheduler.
func call(number uintptr, fd int, b []byte) int {
	n, _, errno := unix.RawSyscall(number, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return -1
	}
	return int(n)
}
