package cluster

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"ticketing.example/cluster/internal/storage"
	"ticketing.example/cluster/internal/transport"
	"ticketing.example/cluster/state"
)

// An address that others dial is judged by its text alone, so that no error depends on DNS.

const (
	maxAddr       = 255 // bytes of an address
	maxClientAddr = 191 // bytes of the address in a redirect to a client (§1.2)
)

var hostName = regexp.MustCompile(`^[\pL\pN_][\pL\pN_.-]*$`)

// checkListenAddr checks an address that this node binds.
func checkListenAddr(setting, addr string) error {
	host, port, err := net.SplitHostPort(addr)
	hasBothParts := err == nil && host != "" && port != ""
	if !hasBothParts || len(addr) > maxAddr {
		return fmt.Errorf("%s=%q: must be host:port", setting, addr)
	}
	if _, err := netip.ParseAddr(host); err != nil && !hostName.MatchString(host) {
		return fmt.Errorf("%s=%q: must be host:port, with an IP address or a host name; a variable in it is not expanded", setting, addr)
	}
	return nil
}

// checkAddr checks an address that others dial.
func checkAddr(setting, addr string) error {
	if err := checkListenAddr(setting, addr); err != nil {
		return err
	}
	_, port, _ := net.SplitHostPort(addr)
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%s=%q: must be host:port, with a port up to 65535", setting, addr)
	}
	return nil
}

func checkClientAddr(setting, addr string) error {
	if len(addr) > maxClientAddr {
		return fmt.Errorf("%s=%q: must be at most %d bytes", setting, addr, maxClientAddr)
	}
	return checkAddr(setting, addr)
}

// checkReachable refuses a loopback address of a member, if the peer addresses are those of several hosts. A client
// that dialed it would reach a server on its own host, and could become a second holder there.
func checkReachable(setting, addr string, peerAddrs []string) error {
	if leadsToItself(addr) && spanHosts(peerAddrs) {
		return fmt.Errorf("%s=%q leads every host to itself, and the members are on several hosts: "+
			"must be an address that other hosts can dial; behind tunnels, use another name", setting, addr)
	}
	return nil
}

// checkNewMember refuses a member if the cluster would then span hosts, and have an address that only one host can use.
func (c *Config) checkNewMember(added state.Member, members []state.Member) error {
	if c.mayBeOneHost() && !transport.IsLiteral(added.Peer) && !leadsToItself(added.Peer) {
		return nil
	}
	peerAddrs := append(peerAddrsOf(members), added.Peer)
	err := cmp.Or(checkReachable("peer", added.Peer, peerAddrs), checkReachable("client", added.Client, peerAddrs))
	for _, m := range members {
		if !IsLoopback(m.Peer) { // else no other host can follow it, and send it clients
			err = cmp.Or(err, checkReachable("node "+m.Name+": CLUSTER_ADVERTISE_CLIENT", m.Client, peerAddrs))
		}
	}
	return err
}

// checkAgainstMembers judges CLUSTER_ADVERTISE_CLIENT by the members in the node's data, because CLUSTER_PEERS may
// lack those that were added. It replays the log only if the address is suspect.
func (c *Config) checkAgainstMembers(k *storage.Contents) error {
	isSuspect := leadsToItself(c.Client) && !IsLoopback(c.peerAddr()) && !c.mayBeOneHost()
	if k.IsBlank() || !isSuspect {
		return nil
	}
	scratch := *k
	scratch.Hard = proto.CloneOf(k.Hard) // replay changes it
	_, machine, err := replay(&scratch)
	if err != nil {
		return fmt.Errorf("reading %s: %w", c.Dir, err)
	}
	others := slices.DeleteFunc(slices.Clone(machine.Members()), func(m state.Member) bool { return m.Name == c.Node })
	return checkReachable("CLUSTER_ADVERTISE_CLIENT", c.Client, append(peerAddrsOf(others), c.peerAddr()))
}

func peerAddrsOf(members []state.Member) (addrs []string) {
	for _, m := range members {
		addrs = append(addrs, m.Peer)
	}
	return addrs
}

// spanHosts reports whether addrs name more than one host. All loopback addresses count as one.
func spanHosts(addrs []string) bool {
	return slices.ContainsFunc(addrs, func(addr string) bool {
		bothLoopback := leadsToItself(addr) && leadsToItself(addrs[0])
		return !bothLoopback && hostOf(addr) != hostOf(addrs[0])
	})
}

// hostOf returns the host of an address, in lower case and without a final dot.
func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// isUnspecified reports whether addr stands for all interfaces of a host.
func isUnspecified(addr string) bool {
	ip, err := netip.ParseAddr(hostOf(addr))
	return err == nil && ip.IsUnspecified()
}

// IsLoopback reports whether addr is written as localhost or a loopback IP address.
func IsLoopback(addr string) bool {
	ip, err := netip.ParseAddr(hostOf(addr))
	return hostOf(addr) == "localhost" || err == nil && ip.IsLoopback()
}

// loopbackAliases are the other names that hosts files give to the loopback interface.
var loopbackAliases = []string{"localhost.localdomain", "localhost4", "localhost6", "ip6-localhost", "ip6-loopback"}

// leadsToItself reports whether a host that dials addr would reach itself.
func leadsToItself(addr string) bool {
	return IsLoopback(addr) || isUnspecified(addr) || slices.Contains(loopbackAliases, hostOf(addr))
}
