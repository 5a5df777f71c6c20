package servertest

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// preciseTimer sleeps on a timerfd. In an idle process, time.Sleep is up to 1 ms late, which would double the round trip
// between two zones. The zero value is ready for use.
type preciseTimer struct {
	file *os.File // nil until the first sleep
	fd   int
}

func (t *preciseTimer) sleepUntil(due time.Time) {
	left := time.Until(due)
	if left <= 0 {
		return
	}
	if err := t.sleep(left); err != nil {
		time.Sleep(time.Until(due)) // the process may be out of descriptors
	}
}

func (t *preciseTimer) sleep(d time.Duration) error {
	if t.file == nil {
		fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
		if err != nil {
			return err
		}
		t.file, t.fd = os.NewFile(uintptr(fd), "timer"), fd
	}
	if err := unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil); err != nil {
		return err
	}
	var expirations [8]byte
	_, err := t.file.Read(expirations[:])
	return err
}

func (t *preciseTimer) close() {
	if t.file != nil {
		t.file.Close()
	}
}
