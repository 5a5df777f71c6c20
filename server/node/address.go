package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"ticketing.example/internal/config/setting"
)

// resolveTimeout bounds the DNS lookup of a host name at startup.
const resolveTimeout = 5 * time.Second

// Address is a resolved host:port setting. Its host is looked up only once, so that the address that was
// checked is the address that is bound.
type Address struct {
	Bind        string // host:port to bind; the host is an IP address or empty
	Loopback    bool   // only this machine can reach it
	settingName string // for error messages
	given       string
}

// Resolve resolves the value given for the setting called name. A host name counts as loopback if all its
// addresses are. An empty host means all interfaces.
func Resolve(ctx context.Context, name, given string) (*Address, error) {
	a := &Address{Bind: given, settingName: name, given: given}
	host, port, err := net.SplitHostPort(given)
	if err != nil {
		return nil, a.Refuse("must be host:port")
	}
	switch ip, err := netip.ParseAddr(host); {
	case host == "":
	case err == nil:
		a.Loopback = ip.Unmap().IsLoopback()
	case host == "localhost": // regardless of the hosts file
		a.Bind, a.Loopback = net.JoinHostPort("127.0.0.1", port), true
	default:
		chosen, loopback, err := lookUp(ctx, host)
		if err != nil {
			return nil, a.refuseOnMachine(err.Error())
		}
		a.Bind, a.Loopback = net.JoinHostPort(chosen.String(), port), loopback
	}
	return a, nil
}

// Refuse returns an error that names the setting.
func (a *Address) Refuse(problem string) *setting.Error {
	return setting.Refuse(a.settingName, a.given, problem)
}

// refuseOnMachine returns the error for a well-formed address that this machine cannot use. With Machine set, the
// process exits with the code of a failed operation, not of a bad setting.
func (a *Address) refuseOnMachine(problem string) *setting.Error {
	err := a.Refuse(problem)
	err.Machine = true
	return err
}

// bindError turns a failure to bind into an error that names the setting. Other errors pass unchanged.
func (a *Address) bindError(err error) error {
	var bind *net.OpError
	if !errors.As(err, &bind) {
		return err
	}
	err = bind
	var cause *os.SyscallError
	if errors.As(err, &cause) {
		err = cause.Err
	}
	return a.refuseOnMachine(err.Error() + "; must be an address of this machine with a free port")
}

// lookUp returns the address to bind for a host name, preferring IPv4, and whether all its addresses are loopback.
func lookUp(ctx context.Context, host string) (chosen netip.Addr, loopback bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return netip.Addr{}, false, fmt.Errorf("the host is not known: %w", err)
	}
	loopback = true
	for i, ip := range all {
		ip = ip.Unmap()
		loopback = loopback && ip.IsLoopback()
		if i == 0 || ip.Is4() && !chosen.Is4() {
			chosen = ip
		}
	}
	return chosen, loopback, nil
}
