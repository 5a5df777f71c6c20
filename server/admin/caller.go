package admin

import (
	"errors"
	"net"
	"net/http"
	"net/netip"
	"os"
	"runtime"
	"strings"

	"github.com/prometheus/procfs"
)

// This file finds out who has sent a request: which machine, and which of its users.

// proxyHeaders are those that HTTP proxies add.
var proxyHeaders = []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip", "Via"}

// remoteOrigin says how a request has arrived, if it may be another machine's. It returns "" for a local request.
func (s *Server) remoteOrigin(r *http.Request) string {
	for _, name := range proxyHeaders {
		if r.Header.Get(name) != "" {
			return "through a proxy"
		}
	}
	if !r.ProtoAtLeast(1, 1) { // nginx proxies with HTTP/1.0 by default, and adds none of these headers
		return "over HTTP/1.0, which may come through a proxy,"
	}
	caller, node := endsOf(r)
	if !caller.IsValid() || !caller.Addr().IsLoopback() && caller.Addr() != node.Addr() {
		return "from other machines"
	}
	if !s.rootForwards {
		return ""
	}
	// A forwarder's socket has no owner any more once the remote caller has closed its half of the connection.
	if user, err := ownerOfSocket(caller, node); err != nil || user == 0 {
		return "from the root of a rootless container, which may forward a published port,"
	}
	return ""
}

// rootMayForward reports whether root's sockets may carry the requests of other hosts. Rootless Podman forwards a
// published port from inside the container, as the user who has started it, and that user is root there.
func rootMayForward() bool {
	userMap, err := os.ReadFile("/proc/self/uid_map")
	if err != nil { // the system has no user namespaces
		return false
	}
	return isRootAnotherOrdinaryUser(string(userMap), os.Geteuid())
}

// isRootAnotherOrdinaryUser reads a uid_map. Each line begins with a range's first user inside the namespace, and outside.
func isRootAnotherOrdinaryUser(userMap string, serverUser int) bool {
	if serverUser == 0 { // nothing tells the server's operator from the forwarder
		return false
	}
	for line := range strings.Lines(userMap) {
		if fields := strings.Fields(line); len(fields) == 3 && fields[0] == "0" {
			return fields[1] != "0"
		}
	}
	return false
}

// endsOf returns the addresses of a request's connection. One that is unknown is invalid.
func endsOf(r *http.Request) (caller, node netip.AddrPort) {
	caller, _ = netip.ParseAddrPort(r.RemoteAddr)
	if local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		node, _ = netip.ParseAddrPort(local.String())
	}
	return plain(caller), plain(node)
}

// plain returns an address in the form in which it is compared: without a zone, and IPv4 as such.
func plain(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
}

const (
	// tcpEstablished is a state in the kernel's table of sockets. The table shows a closed socket as root's.
	tcpEstablished = 1
	// overflowUser stands for every user that this process's user namespace does not map.
	overflowUser = 65534
)

// isFromOperator reports whether a local request is from root or the server's own user. Only Linux can tell, so
// elsewhere every local user counts.
func isFromOperator(r *http.Request) (bool, error) {
	if runtime.GOOS != "linux" {
		return true, nil
	}
	user, err := ownerOfSocket(endsOf(r))
	if err != nil || user == overflowUser {
		return false, err
	}
	return user == 0 || user == uint64(os.Geteuid()), nil
}

// operatorsOf names the users that isFromOperator accepts on a server that runs as serverUser.
func operatorsOf(serverUser int) string {
	if serverUser == overflowUser {
		return "root"
	}
	return "root or the server's own user"
}

// ownerOfSocket returns the user whose socket is connected from one address of this machine to another.
func ownerOfSocket(from, to netip.AddrPort) (uint64, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	is := func(want netip.AddrPort, ip net.IP, port uint64) bool {
		addr, _ := netip.AddrFromSlice(ip)
		return addr.Unmap() == want.Addr() && port == uint64(want.Port())
	}
	// A socket for IPv6 can connect to an IPv4 address too.
	//lint:ignore SA1019 The replacement is netlink, which the systemd unit forbids.
	for _, table := range []func() (procfs.NetTCP, error){proc.NetTCP, proc.NetTCP6} {
		sockets, err := table()
		if err != nil {
			return 0, err
		}
		for _, s := range sockets {
			if s.St == tcpEstablished && is(from, s.LocalAddr, s.LocalPort) && is(to, s.RemAddr, s.RemPort) {
				return s.UID, nil
			}
		}
	}
	return 0, errors.New("its socket is not open on this machine")
}
