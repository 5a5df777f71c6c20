package cluster

import (
	"context"
	"errors"
	"io"
	"net"
	"net/url"
	"strings"
	"syscall"
	"time"

	"ticketing.example/cluster/state"
	"ticketing.example/internal/replica"
)

// This file finds out why a hello has failed, for the node's report (vitals.go).
//
// A frozen process and a link that drops large packets (an MTU black hole) look the same: the connection is established,
// and no answer comes. A *small probe* tells them apart. It is a plaintext request of a few bytes, which the peer port
// answers with a short error, also if it expects TLS.
//
// With TLS, each handshake has packets of full size. Without it, a hello may fit through a black hole that stops Raft's
// larger messages. So there a node also sends a *large probe* now and then.

const (
	smallProbeTimeout = 500 * time.Millisecond // a link that is this fast has time for a hello with a TLS handshake

	largeProbeBytes    = 10_000 // more than a jumbo frame
	largeProbeTimeout  = 2 * time.Second
	largeProbeInterval = 15 * time.Second

	// minSmallAnswers is how many small probes in a row must succeed where larger requests fail. Random loss may spare a few.
	minSmallAnswers = 3

	maxFailureText = 200 // bytes; keeps a hello far below maxHello
)

// helloFailure describes a failed hello.
type helloFailure struct {
	at           time.Time
	fault        replica.LinkFault
	text         string // set only with replica.LinkFailed
	smallAnswers int    // successive failures after which the small probe was answered
}

// lastFailure returns why the last hello to a member failed, or the zero value if it succeeded.
func (n *Node) lastFailure(id uint64) helloFailure {
	stored, _ := n.links.helloFailures.Load(id)
	failure, _ := stored.(helloFailure)
	if failure.at.Before(n.peers.Load().of(id).answeredAt) {
		return helloFailure{}
	}
	return failure
}

// diagnose records why a hello to m has failed, if it has. It may take smallProbeTimeout.
func (l *links) diagnose(m state.Member, answeredBy uint64, err error) {
	succeeded := err == nil && answeredBy == m.ID
	if succeeded || m.ID == 0 {
		return
	}
	failure := helloFailure{at: time.Now(), fault: faultOf(err)}
	switch failure.fault {
	case replica.LinkFailed:
		failure.text = failureText(err)
	case replica.LinkTimedOut:
		if l.sendProbe(m.Peer, 0, smallProbeTimeout) == nil {
			failure.smallAnswers = l.node.lastFailure(m.ID).smallAnswers + 1
		}
		if failure.smallAnswers >= minSmallAnswers {
			failure.fault = replica.LinkOnlySmall
		}
	}
	l.helloFailures.Store(m.ID, failure)
}

// faultOf classifies the error of a failed hello. Without an error, the wrong node has answered.
func faultOf(err error) replica.LinkFault {
	_, isDNS := errors.AsType[*net.DNSError](err)
	op, isOp := errors.AsType[*net.OpError](err)
	netErr, isNetErr := errors.AsType[net.Error](err)
	isTimeout := isNetErr && netErr.Timeout()
	noRoute := errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH)
	dialTimedOut := isTimeout && isOp && op.Op == "dial"
	switch {
	case err == nil:
		return replica.LinkOtherNode
	case isDNS:
		return replica.LinkFailed
	case errors.Is(err, syscall.ECONNREFUSED):
		return replica.LinkRefused
	case noRoute || dialTimedOut:
		return replica.LinkUnreachable
	case isTimeout || errors.Is(err, syscall.ETIMEDOUT):
		return replica.LinkTimedOut
	}
	return replica.LinkFailed
}

func failureText(err error) string {
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}
	text := err.Error()
	return strings.ToValidUTF8(text[:min(len(text), maxFailureText)], "")
}

// maybeSendLargeProbe updates dropsLarge for a member that answers hellos.
func (l *links) maybeSendLargeProbe(p *peer) {
	if l.tls != nil || !l.answers(p) || time.Since(p.lastLargeProbe) < largeProbeInterval {
		return
	}
	p.lastLargeProbe = time.Now()
	m := p.member
	go func() {
		if l.passesOnlySmall(m.Peer) {
			l.dropsLarge.Store(m.ID, true)
		} else {
			l.dropsLarge.Delete(m.ID)
		}
	}()
}

func (l *links) passesOnlySmall(addr string) bool {
	for range minSmallAnswers {
		err := l.sendProbe(addr, largeProbeBytes, largeProbeTimeout)
		if err == nil || faultOf(err) != replica.LinkTimedOut {
			return false
		}
		if err := l.sendProbe(addr, 0, smallProbeTimeout); err != nil {
			return false
		}
	}
	return true
}

// sendProbe returns nil if the peer answers. It avoids the address book, which would remember the address as a good one.
func (l *links) sendProbe(addr string, padding int, timeout time.Duration) error {
	deadline := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(l.ctx, deadline)
	defer cancel()
	conn, err := l.node.cfg.dialer().DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	request := "GET / HTTP/1.0\r\nPadding: " + strings.Repeat("x", padding) + "\r\n\r\n"
	if _, err := io.WriteString(conn, request); err != nil {
		return err
	}
	_, err = conn.Read(make([]byte, 1))
	return err
}
