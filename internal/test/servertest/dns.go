package servertest

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// DNS is the name server of an [Isolated] process and its children.
type DNS struct {
	Queries atomic.Int64

	conn  net.PacketConn
	hosts sync.Map // maps a name to a []string of IPv4 addresses, or to a DNSFailure
	delay atomic.Int64
}

// StartDNS starts the server and mounts a resolv.conf, kept in dir, that names it. Only a process
// that has called [SetUpNamespaces] may do so.
func StartDNS(dir string) (*DNS, error) {
	conf := filepath.Join(dir, "resolv.conf")
	if err := os.WriteFile(conf, []byte("nameserver 127.0.0.53\n"), 0o644); err != nil {
		return nil, err
	}
	if err := unix.Mount(conf, "/etc/resolv.conf", "", unix.MS_BIND, ""); err != nil {
		return nil, os.NewSyscallError("mount resolv.conf", err)
	}
	conn, err := net.ListenPacket("udp", "127.0.0.53:53")
	if err != nil {
		return nil, err
	}
	d := &DNS{conn: conn}
	go d.serve()
	return d, nil
}

// Close stops the server.
func (d *DNS) Close() { d.conn.Close() }

// Publish points a node's DNS name to its current host.
func (d *DNS) Publish(m *Member) { d.Point(m.dnsName(), m.Host) }

// Point sets the IPv4 addresses of a name, in the order in which answers list them.
func (d *DNS) Point(name string, ips ...string) { d.hosts.Store(name, ips) }

// DNSFailure is the response code of an answer without an address.
type DNSFailure byte

// The response codes NOERROR, SERVFAIL and NXDOMAIN.
const (
	NoAddress     DNSFailure = 0
	ServerFailure DNSFailure = 2
	NoSuchHost    DNSFailure = 3
)

// Fail makes look-ups of a name fail.
func (d *DNS) Fail(name string, how DNSFailure) { d.hosts.Store(name, how) }

// Delay sets how long answers take.
func (d *DNS) Delay(by time.Duration) { d.delay.Store(int64(by)) }

func (m *Member) dnsName() string { return m.Name + ".cluster.test" }

// NamedPeerAddr is [Member.PeerAddr] with a DNS name.
func (m *Member) NamedPeerAddr() string { return net.JoinHostPort(m.dnsName(), peerPort) }

// NamedPeers is [Peers] with DNS names. A node then needs CLUSTER_LISTEN.
func NamedPeers(members ...*Member) string {
	var all []string
	for _, m := range members {
		all = append(all, m.Name+"="+m.NamedPeerAddr())
	}
	return strings.Join(all, ",")
}

func (d *DNS) serve() {
	for {
		query := make([]byte, 512)
		_, from, err := d.conn.ReadFrom(query)
		if err != nil {
			return
		}
		d.Queries.Add(1)
		time.AfterFunc(time.Duration(d.delay.Load()), func() { d.conn.WriteTo(d.answer(query), from) })
	}
}

// answer builds the response to a query: A records, or none (RFC 1035, 4.1).
func (d *DNS) answer(query []byte) []byte {
	const header, typeA = 12, 1
	var labels []string
	at := header
	for ; query[at] != 0; at += 1 + int(query[at]) {
		labels = append(labels, string(query[at+1:][:query[at]]))
	}
	out := append([]byte{query[0], query[1], 0x85, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[header:at+5]...)
	entry, _ := d.hosts.Load(strings.Join(labels, "."))
	if failure, ok := entry.(DNSFailure); ok {
		out[3] |= byte(failure)
	} else if ips, ok := entry.([]string); ok && query[at+2] == typeA {
		out[7] = byte(len(ips))
		for _, ip := range ips {
			out = append(append(out, 0xc0, header, 0, typeA, 0, 1, 0, 0, 0, 30, 0, 4), net.ParseIP(ip).To4()...)
		}
	}
	return out
}
