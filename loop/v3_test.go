package loop

import (
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
)

// An unsorted set, token 0 and a release with the wrong keys each get an error, and the connection stays usable. A
// reply is written as op, request id, and slot or error code.
func TestV3ErrorsKeepTheConnection(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		set, keys := keySetAcrossLoops(srv)
		p := dialV3(t, srv)
		token := p.exchange(acquireFrameV3(1, 0, set), "S 1 0")
		p.exchange(acquireFrameV3(2, 0, "b a"), "E 2 5")
		p.exchange(releaseFrameV3(3, 0, "a"), "E 3 7")
		p.exchange(releaseFrameV3(4, token, keys[0]), "E 4 6")
		p.exchange(releaseFrameV3(5, token, keys[2]), "E 5 6")
		p.exchange(releaseFrameV3(6, token, "a", "b", keys[1]), "E 6 6")
		p.exchange(releaseFrameV3(7, token+1, keys...), "N 7 0")
		p.exchange(acquireFrameV3(8, 0, keys[1]), "T 8 0")
		p.exchange(releaseFrameV3(9, token, keys...), "G 9 0")
		one := p.exchange([]byte("S\x00\x0d\x00\x00\x00\x00\x00\x00\x00\x0a\x00\xc8\x01\x01k"), "S 10 0")
		dial(t, srv).exchange(codec.AppendRelease(nil, one, "k"), codec.OpReleased)
		awaitNoKeys(t, srv)
	})
}

func TestV3BadFrameLeavesNothingReserved(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		set, keys := keySetAcrossLoops(srv)
		holder := dialV3(t, srv)
		token := holder.exchange(acquireFrameV3(1, 0, keys[2]), "A 1 0")
		for _, bad := range []string{"\n", "K", "G\x08\x22", "A\x00\x09", string(acquireFrameV3(0, 0, "k"))} {
			p := dialV3(t, srv)
			p.exchange(append(acquireFrameV3(1, 200, set), bad...))
			p.wantEOF()
			p.Close()
			awaitTrue(t, "the set is gone", func() bool { return srv.budgets.Keys.Used() == 1 && srv.budgets.Waiters.Used() == 0 })
		}
		holder.exchange(releaseFrameV3(2, token, keys[2]), "R 2 0")
		awaitNoKeys(t, srv)
	})
}

func TestV3LongestFramesInPieces(t *testing.T) {
	srv := startServer(t, enableV3)
	var keys []string
	for i := range codec.MaxSetKeys {
		keys = append(keys, fmt.Sprintf("%0128d", i))
	}
	p := dialV3(t, srv)
	frame := releaseFrameV3(2, p.exchange(acquireFrameV3(1, 0, codec.JoinKeys(keys...)), "S 1 0"), keys...)
	p.exchange(frame[:len(frame)-1])
	awaitLoopsIdle(srv)
	p.exchange(frame[len(frame)-1:], "G 2 0")
}

// After a rotation, a login with the former secret is refused, and connections that used it are closed.
func TestV3SecretRotation(t *testing.T) {
	first, _ := auth.NewSecrets([]byte("the first secret"))
	next, _ := auth.NewSecrets([]byte("the second secret"))
	srv := startServer(t, func(c *Config) { enableV3(c); c.Secrets = first })
	p, err := logInV3(t, srv, "the first secret")
	if err = errors.Join(err, srv.SetSecrets(next)); err != nil {
		t.Fatal(err)
	}
	refused, err := logInV3(t, srv, "the first secret")
	if !errors.Is(err, auth.ErrV3Refused) {
		t.Fatalf("the former secret: %v", err)
	}
	refused.exchange(acquireFrameV3(1, 0, "k"))
	refused.wantEOF()
	p.wantEOF()
}

func TestV3ShutdownAnswersEachWaiter(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		set, keys := keySetAcrossLoops(srv)
		p := dialV3(t, srv)
		p.exchange(acquireFrameV3(1, 0, keys[2]), "A 1 0")
		p.exchange(append(acquireFrameV3(2, 200, set), acquireFrameV3(3, 200, keys[2])...))
		awaitWaiters(t, srv, 2)
		for _, l := range srv.loops {
			l.do(l.drain)
		}
		p.exchange(nil, "E 2 3", "E 3 3")
		p.wantEOF()
	})
}

// When leadership is lost, an unconfirmed grant gets I (indeterminate), and waiters get an error. The connection stays
// open: it is told the next leader (L), is redirected (M), and is served once the node leads again.
func TestV3LossOfLeadership(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, loops int) {
		srv, log := startLeader(t, loops, enableV3)
		set, keys := keySetAcrossLoops(srv)
		p := dialV3(t, srv)
		p.exchange(acquireFrameV3(1, 0, keys[2]))
		awaitTrue(t, "it is decided", func() bool { return srv.budgets.Keys.Used() == 1 })
		p.exchange(append(acquireFrameV3(2, 200, set), acquireFrameV3(3, 200, keys[2])...))
		awaitWaiters(t, srv, 2)
		awaitLoopsIdle(srv)
		srv.Depose(1, log.withPendingProposed(""))
		p.exchange(nil, "I 1 0", "E 2 4", "E 3 4")
		srv.Follow("127.0.0.1:1")
		p.exchange(nil, "L 0 2")
		p.exchange(acquireFrameV3(4, 0, "k"), "M 4 2")
		dialV3(t, srv).exchange(nil, "L 0 2")
		awaitNoKeys(t, srv)
		log.confirmFromNowOn()
		mustLead(t, srv, 2, 1)
		p.exchange(acquireFrameV3(5, 0, set), "S 5 0")
	})
}

// With a constant nonce, a recorded proof could be replayed.
func TestV3NonceDiffersBetweenConnections(t *testing.T) {
	secrets, _ := auth.NewSecrets([]byte("the first secret"))
	srv := startServer(t, func(c *Config) { enableV3(c); c.Secrets = secrets })
	seen := map[string]bool{}
	for range 8 {
		conn, err := net.Dial("tcp", srv.V3().Addr.String())
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(replyTimeout))
		hello := make([]byte, auth.V3HelloSize)
		_, err = io.ReadFull(conn, hello)
		conn.Close()
		nonce := string(hello[auth.V3HelloSize-auth.V3NonceSize:])
		if err != nil || seen[nonce] {
			t.Fatalf("nonce %x after %d others: %v", nonce, len(seen), err)
		}
		seen[nonce] = true
	}
}
