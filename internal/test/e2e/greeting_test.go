package e2e

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
)

// emptyDigest reads the greeting and returns the line that may answer it. It begins
// like an acquire, so that no byte of a client has to wait for the next (§8.6).
func (p *peer) emptyDigest() string {
	p.t.Helper()
	line, err := p.in.ReadString('\n')
	if p.greeted = true; err != nil || !openLine.MatchString(line) {
		p.t.Fatalf("greeting %q, %v", line, err)
	}
	_, nonce, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
	d := digest("", nonce)
	if d[0] != 'A' {
		p.t.Fatalf("the digest %q begins with no op", d)
	}
	return d + "\n"
}

// TestEmptyDigest: a server without a secret skips the digest of the empty one in
// any number of pieces, with and without requests in the same packet.
func TestEmptyDigest(t *testing.T) {
	onLoops(t, func(t *testing.T, s *server) {
		peers, pieces, owners := s.dials(t, 44), make([][][]byte, 44), make([]uint64, 44)
		for i, p := range peers {
			owners[i] = newOwner()
			stream := append([]byte(p.emptyDigest()), acquire(owners[i], 0, 30, fmt.Sprint("k", i))...)
			for size := i + 1; len(stream) > 0; {
				n := min(size, len(stream))
				pieces[i], stream = append(pieces[i], stream[:n]), stream[n:]
			}
		}
		if err := s.feed(t, peers, pieces); err != nil {
			t.Fatal(err)
		}
		for i, p := range peers {
			p.expect('A', owners[i], fmt.Sprint("k", i))
			p.closeWrite()
			p.ends("")
		}
	})
}

// TestNotTheEmptyDigest: whatever differs from the digest, in its bytes or in its
// place, is a request, and is served as soon as it is whole.
func TestNotTheEmptyDigest(t *testing.T) {
	onLoops(t, func(t *testing.T, s *server) {
		sent := map[string]func(digest string) (before, frame string){
			"twice":               func(d string) (string, string) { return d, d },
			"behind a keep-alive": func(d string) (string, string) { return "\n", d },
			"another last byte":   func(d string) (string, string) { return "", d[:42] + "!\n" },
			"a byte more":         func(d string) (string, string) { return "", d[:43] + "x\n" },
		}
		for n := 12; n < 43; n++ {
			sent[fmt.Sprint("the first ", n, " bytes")] = func(d string) (string, string) { return "", d[:n] + "\n" }
		}
		for name, make := range sent {
			p := s.dial(t)
			before, frame := make(p.emptyDigest())
			p.send([]byte(before + frame))
			key := frame[11 : len(frame)-1]
			got, err := p.want('A', binary.BigEndian.Uint64([]byte(frame[3:])), key)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			p.unlock(got.token, key)
		}

		p := s.dial(t) // a digest that is not whole is a frame that is not whole
		p.send([]byte(p.emptyDigest()[:43]))
		p.closeWrite()
		p.ends("Ebad_request\n")
	})
}

// TestRequestsBeforeTheGreeting: without a secret a client need not wait for it.
func TestRequestsBeforeTheGreeting(t *testing.T) {
	onLoops(t, func(t *testing.T, s *server) {
		for i := range 50 {
			p, o, key := s.dial(t), newOwner(), fmt.Sprint("k", i)
			p.send(acquire(o, 0, 30, key), release(0, key))
			p.closeWrite()
			p.expect('A', o, key)
			p.expect('N', 0, key)
			p.ends("")
		}
	})
}

// TestPublishedClients speaks as the clients do that were published before this
// server: they answer every greeting, and an acquire has two bytes for its wait and
// two for its lease. A wait of 0 waits for ever.
func TestPublishedClients(t *testing.T) {
	wide := func(owner uint64, wait, lease uint16, key string) []byte {
		b := binary.BigEndian.AppendUint16([]byte{'A'}, wait)
		b = binary.BigEndian.AppendUint16(b, lease)
		b = binary.BigEndian.AppendUint64(b, owner)
		return append(append(b, key...), '\n')
	}
	for name, settings := range map[string][]string{"no secret": nil, "secret": {"AUTH_SECRET=" + secret, "LEGACY_CLIENTS=true"}} {
		t.Run(name, func(t *testing.T) {
			onLoops(t, func(t *testing.T, s *server) {
				connect := func() *peer {
					if settings != nil {
						return s.login(t, secret)
					}
					p := s.dial(t)
					p.send([]byte(p.emptyDigest()))
					return p
				}
				p, q := connect(), connect()
				for i := range 100 {
					key := fmt.Sprint("k", i)
					first, second := newOwner()|1<<63, newOwner()|0x2020<<48
					if first = first<<16 | 0x6162; settings == nil { // without LEGACY_CLIENTS the frame must not be legal in both formats
						first |= 0xff
					}
					p.send(wide(first, 30, 30, key))
					token := p.expect('A', first, key).token
					q.send(wide(second, 0, 250, key), release(0, key))
					q.expect('N', 0, key) // the acquire waits: a wait of 0 would have been answered first
					p.unlock(token, key)
					q.unlock(q.expect('A', second, key).token, key)
				}
				q.send(wide(1, 1, 0, "k"))
				q.ends("Ebad_lease\n")
				if settings == nil {
					s.Logs(0, "LEGACY_CLIENTS=true")
				}
			}, settings...)
		})
	}
}
