package chaos

import (
	"bufio"
	"errors"
	"io"
	"net"
	"os"
	"testing"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/test/servertest"
)

// A waiter sees the M that the official client hides.
func TestSentinelHearsM(t *testing.T) {
	if !apart(t) {
		return
	}
	n := newNode(t.TempDir(), 1, plain)
	l, err := net.Listen("tcp", n.ClientAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	tell := make(chan struct{})
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				io.WriteString(c, auth.OpenGreeting)
				in := bufio.NewReader(c)
				in.ReadString('k')
				in.ReadByte()
				c.Write(codec.AppendGranted(nil, 7, 1, []byte("k")))
				in.ReadString('k')
				<-tell
				c.Write(codec.AppendMoved(nil, "127.0.1.2:5225"))
			}()
		}
	}()
	s, err := newSentinel(t.Context(), n, "k")
	for range 20 { // on a busy machine, the answer may come late
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
		s, err = newSentinel(t.Context(), n, "k")
	}
	if err != nil {
		t.Fatal(err)
	}
	close(tell)
	if said, _, err := s.awaitReply(servertest.Timeout); said != "M127.0.1.2:5225" || err != nil {
		t.Errorf("told %q, %v", said, err)
	}
}

// Without a word from the node a waiter does not wait for ever.
func TestSentinelWithoutAWord(t *testing.T) {
	if !apart(t) {
		return
	}
	n := newNode(t.TempDir(), 1, plain)
	l, err := net.Listen("tcp", n.ClientAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if _, err := newSentinel(t.Context(), n, "k"); err == nil {
		t.Error("a node that says nothing granted a key")
	}
}
