package main

import (
	"net"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// measureProtocols compares the server's CPU for protocol 1, protocol 3 and key sets, on one loop.
func measureProtocols(o *options, out *figures) error {
	all, err := race(o, pipelined.work(), ticketingV3(1), ticketing(1))
	if err != nil {
		return err
	}
	out.note("protocol 3 relative to protocol 1, 16×64", all[0].relativeTo(all[1], serverCPU)).atMost(1.1)
	if all, err = race(o, shape{64, 1}.work(), ticketingV3(4), ticketingV3(1)); err == nil {
		out.note("a free set of 4 keys relative to one key, 64×1", all[0].relativeTo(all[1], serverCPU)).atMost(1.5)
	}
	return err
}

func ticketingV3(setSize int) subject {
	return subject{proto: func() protocol { return &v3Protocol{setSize: setSize} }, start: func(r *rig) (*process, error) {
		addr := servertest.FreeAddr()
		p, err := ticketing(1, "V3_ADDR="+addr).start(r)
		if err == nil {
			p.Client = addr
		}
		return p, err
	}}
}

// v3Protocol is docs/reference/protocol-3.md. The keys of a set differ in their first letter.
type v3Protocol struct {
	setSize int
	text    []byte
}

func (*v3Protocol) greet(conn net.Conn) error {
	_, err := auth.LoginV3(conn, nil, "")
	return err
}

func (p *v3Protocol) keys(s *slot) []byte {
	p.text = p.text[:0]
	for i := range p.setSize {
		p.text = append(append(p.text, ' ', letters[i]), s.key[1:]...)
	}
	return p.text[1:]
}

func (p *v3Protocol) appendAcquire(dst []byte, c *conn, s *slot) []byte {
	return codec.AppendV3Acquire(dst, s.owner, c.g.wait, c.g.lease, p.keys(s))
}

func (p *v3Protocol) appendRelease(dst []byte, _ *conn, s *slot) []byte {
	return codec.AppendV3Release(dst, s.owner, s.token, p.keys(s))
}

func (*v3Protocol) parse(c *conn, b []byte) (used int, err error) {
	for err == nil {
		var r codec.V3Reply
		var n int
		if n, err = codec.ParseV3Reply(b[used:], &r); n == 0 {
			break
		}
		switch s := &c.slots[min(int(r.ID&4095), len(c.slots)-1)]; {
		case s.owner == r.ID && s.state == grant && r.Token != 0:
			s.token = r.Token
			err = c.granted(s)
		case s.owner == r.ID && s.state == release && (r.Op == codec.OpReleased || r.Op == codec.OpReleaseSet):
			c.released(s)
		default:
			err = unexpected(b[used:], s)
		}
		used += n
	}
	return used, err
}
