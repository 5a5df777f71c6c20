package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"
)

// firstConnectTimeout bounds each TCP connect of a client's first dial, if it has several addresses (§4). The
// kernel of even a busy server accepts at once, and a lost SYN is repeated only after 1 s.
const firstConnectTimeout = 400 * time.Millisecond

// errFirstConnect is the errConnecting that firstConnectTimeout causes.
var errFirstConnect = fmt.Errorf("%w", errConnecting)

// claimFirstDial reports whether a dial gets firstConnectTimeout.
func (d *dialer) claimFirstDial() bool {
	return len(d.c.cfg.Addrs) > 1 && d.hasDialed.CompareAndSwap(false, true)
}

// connectFirst returns errFirstConnect if the kernel is still connecting after firstConnectTimeout.
// net.Dialer.Timeout would also count the time that this goroutine waits for a CPU in a busy program.
func (d *dialer) connectFirst(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	tcp := d.tcp
	tcp.Control = func(_, _ string, socket syscall.RawConn) error {
		timer := time.AfterFunc(firstConnectTimeout, func() {
			if isConnecting(socket) {
				cancel(errFirstConnect)
			}
		})
		context.AfterFunc(ctx, func() { timer.Stop() })
		return nil
	}
	conn, err := tcp.DialContext(ctx, network, addr)
	if err != nil && errors.Is(context.Cause(ctx), errFirstConnect) {
		return nil, errFirstConnect
	}
	return conn, err
}
