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

// claimFirstDial reports whether a dial gets firstConnectTimeout. One with an earlier deadline, which the caller of
// MaxHold can set, cannot tell a dead host from a distant one. It leaves the claim to the next.
func (d *dialer) claimFirstDial(deadline time.Time) bool {
	if len(d.c.cfg.Addrs) < 2 || time.Until(deadline) < firstConnectTimeout {
		return false
	}
	return d.hasDialed.CompareAndSwap(false, true)
}

// connectFirst returns errFirstConnect if the kernel is still connecting after firstConnectTimeout.
// net.Dialer.Timeout would also count the time that this goroutine waits for a CPU in a busy program.
func (d *dialer) connectFirst(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	tcp := d.tcp
	tcp.Control = func(_, _ string, socket syscall.RawConn) error {
		timer := time.AfterFunc(firstConnectTimeout, func() {
			// After a pause, an earlier deadline of the caller may be due too, and that says nothing about the host.
			if deadline, _ := ctx.Deadline(); time.Now().Before(deadline) && isConnecting(socket) {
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
