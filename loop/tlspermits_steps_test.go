package loop

import (
	"errors"
	"net"
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/internal/base/procs"
	"ticketing.example/loop/socket"
	"ticketing.example/loop/tlsrecord"
	"ticketing.example/loop/turnstile"
)

// These tests call a handshake's methods as crypto/tls would, and check who holds the permit after each step.

// shortRecord is a handshake record with a body of two bytes.
const shortRecord = "\x16\x03\x03\x00\x02ab"

// newSteppedHandshake returns a handshake without a socket, on a server of its own with one permit.
func newSteppedHandshake() *handshake {
	srv := &Server{handshakes: &handshakes{permits: turnstile.New(1)}}
	return &handshake{srv: srv, deadline: time.Now().Add(replyTimeout), permitResult: make(chan error, 1)}
}

// newContendedHandshake returns a handshake that has got its first permit, while another waits for that permit. The
// client has sent input.
func newContendedHandshake(t *testing.T, input string) (h *handshake, client net.Conn) {
	t.Helper()
	if socket.Portable {
		t.Skip("package net reveals input and a close only to a reader")
	}
	fd, client, err := socket.Pair()
	if err != nil {
		t.Fatal(err)
	}
	h = newSteppedHandshake()
	h.socket = socket.Block(fd)
	t.Cleanup(func() {
		h.releasePermit()
		h.socket.Close()
		client.Close()
	})
	_, err = client.Write([]byte(input[1:])) // awaitFirstByte would have read one byte
	if err != nil {
		t.Fatal(err)
	}
	if err := h.awaitPermit(); err != nil {
		t.Fatal(err)
	}
	permits := h.srv.handshakes.permits
	permits.Enter(permitBorrower{permits})
	return h, client
}

// permitBorrower waits for a permit, and releases it at once.
type permitBorrower struct{ permits *turnstile.Turnstile }

func (permitBorrower) Check() error   { return nil }
func (b permitBorrower) Resume(error) { b.permits.Leave() }

// hasYielded reports whether the other waiter of newContendedHandshake has had the permit.
func (h *handshake) hasYielded() bool { return h.srv.handshakes.permits.Waiting() == 0 }

// readShortRecord reads the header and then the body.
func (h *handshake) readShortRecord() error {
	b := make([]byte, len(shortRecord))
	_, err := h.Read(b)
	if err == nil {
		_, err = h.Read(b[tlsrecord.Header:])
	}
	return err
}

func TestPermitIsForOneRecord(t *testing.T) {
	h, _ := newContendedHandshake(t, shortRecord+shortRecord)
	for i, wantYield := range []bool{false, true} {
		err := h.readShortRecord()
		if err != nil || !h.computing || h.hasYielded() != wantYield {
			t.Errorf("record %d: error %v, holds a permit: %v, yielded: %v", i, err, h.computing, h.hasYielded())
		}
	}
}

func TestPermitIsReleasedWhileARecordIsIncomplete(t *testing.T) {
	for split := 1; split < len(shortRecord); split++ {
		h, client := newContendedHandshake(t, shortRecord[:split])
		result := make(chan error, 1)
		go func() { result <- h.readShortRecord() }()
		awaitTrue(t, "it yields", h.hasYielded)
		if _, err := client.Write([]byte(shortRecord[split:])); err != nil {
			t.Fatal(err)
		}
		if err := <-result; err != nil || !h.computing {
			t.Errorf("split at %d: error %v, holds a permit: %v", split, err, h.computing)
		}
	}
}

// A write blocks if the client does not read.
func TestPermitIsReleasedForAWrite(t *testing.T) {
	h, _ := newContendedHandshake(t, shortRecord)
	if _, err := h.Write([]byte(shortRecord)); err != nil || !h.hasYielded() {
		t.Errorf("error %v, yielded: %v", err, h.hasYielded())
	}
}

// A client may send its Finished, a request and a FIN together.
func TestPermitIsStillWantedIfTheClientClosesAfterAnAnswer(t *testing.T) {
	h, client := newContendedHandshake(t, shortRecord)
	if _, err := h.Write([]byte(shortRecord)); err != nil {
		t.Fatal(err)
	}
	client.Close()
	if err := h.Check(); err != nil {
		t.Errorf("it gives up with %v", err)
	}
}

func TestPermitIsNotHeldAfterAFailedWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSteppedHandshake()
		h.answered = true // so Check needs no socket
		h.srv.handshakes.permits.Enter(permitHolder{})
		if err := h.awaitPermit(); !errors.Is(err, os.ErrDeadlineExceeded) || h.computing {
			t.Errorf("error %v, holds a permit: %v", err, h.computing)
		}
		time.Sleep(time.Minute) // the sweep ends
	})
}

func TestPermitIsAccompaniedByAProcessor(t *testing.T) {
	t.Setenv("GOMAXPROCS", "")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	synctest.Test(t, func(t *testing.T) {
		h := newSteppedHandshake()
		h.srv.cfg.Processors = procs.New(1, 0)
		if err := h.awaitPermit(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		during := runtime.GOMAXPROCS(0)
		h.releasePermit()
		time.Sleep(time.Minute)
		if after := runtime.GOMAXPROCS(0); during < 2 || after != 1 {
			t.Errorf("GOMAXPROCS is %d with the permit and %d afterwards, want at least 2 and 1", during, after)
		}
	})
}
