//go:build !portable

package loop

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"
)

// partition makes p drop every packet, and the server's kernel give up on it within two seconds of silence.
func (d *departure) partition(p *testClient) {
	raw, err := p.tcp.SyscallConn()
	if err != nil {
		d.Fatal(err)
	}
	dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	_ = raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll)
	})
	for _, l := range d.srv.loops {
		err = errors.Join(err, runOnLoop(l, func() (err error) {
			for _, slot := range l.slots {
				if s := slot.session; s != nil && s.addr.String() == p.LocalAddr().String() {
					for _, option := range []int{unix.TCP_USER_TIMEOUT, unix.TCP_KEEPINTVL, unix.TCP_KEEPIDLE} {
						err = errors.Join(err, unix.SetsockoptInt(s.fd, unix.IPPROTO_TCP, option, 1))
					}
				}
			}
			return err
		}))
	}
	if err != nil {
		d.Fatal(err)
	}
}

// Behind a partition, a job runs on until its lease expires.
func TestInspectShowsNoDisconnectionAfterATimeout(t *testing.T) {
	t.Parallel()
	d := newDeparture(t, startServer(t, allowExtensions))
	p, _ := d.holder("k", 1)
	d.leave(func() { d.partition(p) })
	d.want("after TCP's keepalive has timed out", "k", false)
}
