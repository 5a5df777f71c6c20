//go:build !linux

package transport

import (
	"errors"
	"os"
	"syscall"
)

// events is a stub of the poller in events_linux.go. A cluster runs only on Linux, so elsewhere this package
// only has to compile, and newEvents fails.
type events struct {
	wake, tick int
	parking    *os.File
}

const readable, writable = 1, 2

func newEvents() (*events, error)                               { return nil, errors.ErrUnsupported }
func (*events) watch(int, uint32) error                         { return errors.ErrUnsupported }
func (*events) watchOutput(int, bool) error                     { return errors.ErrUnsupported }
func (*events) wait(int) ([]struct{ Fd, Events uint32 }, error) { return nil, errors.ErrUnsupported }
func (*events) takeTick()                                       {}
func (*events) close()                                          {}
func readRaw(int, []byte) (int, syscall.Errno)                  { return 0, syscall.ENOSYS }
func writeRaw(int, []byte) (int, syscall.Errno)                 { return 0, syscall.ENOSYS }
func duplicate(uintptr) (int, error)                            { return -1, errors.ErrUnsupported }
func closeRaw(int)                                              {}
func retransmits(int) bool                                      { return false }
func readCounters(int) (tcpCounters, bool)                      { return tcpCounters{}, false }
