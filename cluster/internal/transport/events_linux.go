package transport

import (
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"ticketing.example/cluster/core"
)

// events is the Mesh's poller. One epoll instance watches the peer connections, an eventfd for wake-ups from
// other goroutines, and a timerfd for Raft's ticks.
//
// A busy node blocks in epoll_wait, which needs no thread switch. But each return from a blocking system call
// wakes Go's sysmon thread, which then polls some sixty times before it sleeps again. So an idle node parks
// in Go's own poller instead, and makes only raw system calls.
type events struct {
	epoll, wake, tick int // file descriptors
	ready             []unix.EpollEvent

	waits   int      // calls of wait since the last tick
	parking *os.File // a duplicate of epoll, registered with Go's poller while the node is idle; otherwise nil
}

// maxIdleWaits is the threshold for idleness: a node is idle if it calls wait at most this many times per tick.
const maxIdleWaits = 12

func newEvents() (*events, error) {
	e := &events{epoll: -1, wake: -1, tick: -1, ready: make([]unix.EpollEvent, 32)}
	var err error
	if e.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err == nil {
		e.wake, err = unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC)
	}
	if err == nil {
		e.tick, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	}
	if err == nil {
		every := unix.NsecToTimespec(int64(core.TickMillis * time.Millisecond))
		err = unix.TimerfdSettime(e.tick, 0, &unix.ItimerSpec{Interval: every, Value: every}, nil)
	}
	if err == nil {
		err = e.watch(e.wake, unix.EPOLLIN|unix.EPOLLET) // edge-triggered, so the eventfd never needs to be read
	}
	if err == nil {
		err = e.watch(e.tick, unix.EPOLLIN)
	}
	if err != nil {
		e.close()
		return nil, os.NewSyscallError("epoll, eventfd or timerfd", err)
	}
	return e, nil
}

func (e *events) watch(fd int, kinds uint32) error {
	return unix.EpollCtl(e.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: kinds, Fd: int32(fd)})
}

// watchOutput sets whether a connection is also reported when it can be written to.
func (e *events) watchOutput(fd int, on bool) error {
	event := unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)}
	if on {
		event.Events |= unix.EPOLLOUT
	}
	return unix.EpollCtl(e.epoll, unix.EPOLL_CTL_MOD, fd, &event)
}

// wait returns the ready descriptors. It blocks for at most millis milliseconds, or indefinitely if millis is
// negative.
func (e *events) wait(millis int) ([]unix.EpollEvent, error) {
	e.waits++
	if e.waits > maxIdleWaits {
		e.leaveIdle()
	}
	if e.parking != nil && millis <= 0 {
		return e.park(millis < 0)
	}
	n, err := unix.EpollWait(e.epoll, e.ready, millis)
	if err == unix.EINTR {
		return nil, nil
	}
	return e.ready[:max(n, 0)], os.NewSyscallError("epoll_wait", err)
}

// takeTick reads the timer, and decides how to wait until the next tick.
func (e *events) takeTick() {
	var times [8]byte
	readRaw(e.tick, times[:])
	if e.waits <= maxIdleWaits && e.parking == nil {
		e.enterIdle()
	}
	e.waits = 0
}

// enterIdle registers epoll with Go's poller. A failure only costs CPU time.
func (e *events) enterIdle() {
	fd, err := unix.FcntlInt(uintptr(e.epoll), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return
	}
	_ = unix.SetNonblock(fd, true) // makes NewFile register the descriptor
	e.parking = os.NewFile(uintptr(fd), "epoll")
	err = e.parking.SetDeadline(time.Time{}) // fails unless Go's poller has registered the file
	if err != nil {
		e.leaveIdle()
	}
}

// leaveIdle unregisters epoll, so that events no longer also wake the thread of Go's poller.
func (e *events) leaveIdle() {
	if e.parking != nil {
		e.parking.Close()
		e.parking = nil
	}
}

// park collects the ready events. If wait is set, it waits for them in Go's poller.
func (e *events) park(wait bool) (ready []unix.EpollEvent, err error) {
	raw, err := e.parking.SyscallConn()
	if err != nil {
		return nil, err
	}
	err = raw.Read(func(fd uintptr) bool {
		n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, fd, uintptr(unsafe.Pointer(&e.ready[0])), uintptr(len(e.ready)), 0, 0, 0)
		if errno == 0 {
			ready = e.ready[:n]
		}
		return !wait || errno != 0 || n > 0
	})
	return ready, err
}

func (e *events) close() {
	e.leaveIdle()
	for _, fd := range []int{e.epoll, e.wake, e.tick} {
		if fd >= 0 {
			_ = unix.Close(fd)
		}
	}
}

// Socket reads and writes never block, so they use raw system calls. Otherwise Go's scheduler could hand the
// CPU to another thread during the microseconds that they take.

func readRaw(fd int, b []byte) (int, unix.Errno) {
	n, _, errno := unix.RawSyscall(unix.SYS_READ, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}

func writeRaw(fd int, b []byte) (int, unix.Errno) {
	n, _, errno := unix.RawSyscall(unix.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}

const readable, writable = unix.EPOLLIN, unix.EPOLLOUT

func duplicate(fd uintptr) (int, error) { return unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) }

func closeRaw(fd int) { _ = unix.Close(fd) }

// retransmits reports whether TCP is retransmitting on the socket, or its state cannot be read.
func retransmits(fd int) bool {
	info, ok := tcpInfo(fd)
	return !ok || info.Retransmits > 0
}

func readCounters(fd int) (c tcpCounters, ok bool) {
	info, ok := tcpInfo(fd)
	return tcpCounters{
		sent: info.Data_segs_out, lost: info.Total_retrans - info.Dsack_dups, received: info.Data_segs_in,
		sinceReceived: time.Duration(info.Last_data_recv) * time.Millisecond,
	}, ok
}

// tcpInfo reads TCP_INFO with a raw system call, as an idle node must. Fields that the kernel lacks stay 0.
func tcpInfo(fd int) (info unix.TCPInfo, ok bool) {
	size := uint32(unix.SizeofTCPInfo)
	_, _, errno := unix.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.IPPROTO_TCP, unix.TCP_INFO,
		uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	return info, errno == 0
}
