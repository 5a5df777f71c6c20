package ping

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"ticketing.example/auth"
	"ticketing.example/client"
	"ticketing.example/codec"
)

// Cause says why an address is unusable. Its values are part of the JSON.
type Cause string

const (
	noFailure        Cause = ""
	causeDNS         Cause = "dns"
	causeConnection  Cause = "connection"
	causeCertificate Cause = "certificate"
	causeSecret      Cause = "secret"
	causePermission  Cause = "permission"
	causeRedirect    Cause = "redirect"
	causeUnavailable Cause = "unavailable"
	causeUnverified  Cause = "unverified" // the key was free there, but may have been so everywhere
	causeIndependent Cause = "independent"
)

// failure is the outcome of a try that has not succeeded.
type failure struct {
	cause  Cause
	text   string
	final  bool          // no election would cure it, so it is not retried
	cutOff bool          // the try had no outcome when its step ended
	ran    time.Duration // for how long it had run by then; set only with cutOff
}

func (f *failure) Error() string { return f.text }

var (
	errFree     = &failure{cause: causeUnverified, text: "it does not know the lock, which may have expired meanwhile: check again", final: true}
	errPaused   = &failure{cause: causeUnavailable, text: "it grants nothing in its pause after a crash or recovery: wait", final: true}
	errNotTried = &failure{cause: causeUnavailable, text: "this process was paused, and had no time left to try it"}

	// errElsewhere is not final, because the next connection may reach the server that has granted the lock.
	errElsewhere = &failure{cause: causeUnverified, text: "it does not have the lock"}
)

// explainSilence describes a try that has had no outcome in time.
func (t *try) explainSilence() *failure {
	within := fmt.Sprintf(" within %g s: ", stepTimeout.Seconds())
	if t.redirect != "" && !t.resolved { // an address of the list was resolved before the try
		return t.blameRedirect(&failure{cause: causeDNS, text: "no DNS answer" + within + "check this host's name servers"})
	}
	if t.connected {
		return t.blameRedirect(&failure{cause: causeConnection, text: "no answer" + within + "check that it is not stuck, and whether it needs --tls-ca"})
	}
	return t.blameRedirect(&failure{cause: causeConnection, text: "no connection" + within + "check its firewall and LISTEN_ADDR"})
}

// explain describes the error of a request or of its connection.
func (t *try) explain(err error) *failure {
	if known, ok := errors.AsType[*failure](err); ok {
		return known
	}
	switch {
	case errors.Is(err, client.ErrDenied):
		return &failure{cause: causePermission, text: "no permission for the key: give one of your prefixes as --key-prefix", final: true}
	case errors.Is(err, client.ErrBusy):
		return &failure{cause: causeUnavailable, text: "the server is busy: a limit or a quota is reached, or its disk is full", final: true}
	case errors.Is(err, client.ErrUnsupported):
		return &failure{cause: causeUnavailable, text: "it lacks the protocol extensions: upgrade it", final: true}
	case hasReason(err, codec.ReasonNoLeader):
		return &failure{cause: causeUnavailable, text: "it knows no leader: run ticketing health on a node"}
	}
	return t.blameRedirect(t.explainConnection(err))
}

func (t *try) explainConnection(err error) *failure {
	if handshake, ok := errors.AsType[*client.HandshakeError](err); ok {
		return explainHandshake(handshake)
	}
	if lookup, ok := errors.AsType[*net.DNSError](err); ok {
		return explainLookup(lookup)
	}
	text := strings.TrimPrefix(err.Error(), "ticketing: ")
	if errno, ok := errors.AsType[syscall.Errno](err); ok && !t.connected {
		text = errno.Error()
	}
	switch {
	case isWrongSecret(err):
		return &failure{cause: causeSecret, text: "it refuses the secret: compare this host's with the node's", final: true}
	case !t.connected:
		return &failure{cause: causeConnection, text: text + ": check that it runs, its firewall and LISTEN_ADDR", final: true}
	}
	return &failure{cause: causeConnection, text: strings.TrimPrefix(text, t.address.Addr+": ")}
}

func explainHandshake(err *client.HandshakeError) *failure {
	f := &failure{cause: causeConnection, text: err.Reason, final: true}
	switch auth.MismatchError(err.Reason) {
	case auth.ErrNoSecret, auth.ErrSecretRequired:
		f.cause = causeSecret
	case auth.ErrTLSRequired:
		f.cause = causeCertificate
	}
	if err.Err != nil {
		f.cause, f.text = causeCertificate, f.text+": "+err.Err.Error()
	}
	return f
}

func explainLookup(err error) *failure {
	return &failure{cause: causeDNS, text: "the DNS look-up failed: " + err.Error(), final: true}
}

// blameRedirect attributes the failure of a connection to the leader, if the try was sent there.
func (t *try) blameRedirect(f *failure) *failure {
	if t.redirect == "" {
		return f
	}
	text := fmt.Sprintf("it redirects to the leader's CLUSTER_ADVERTISE_CLIENT, %s, which this host cannot use: %s", t.redirect, f.text)
	mayBeDead := f.cause == causeConnection || f.cause == causeDNS
	return &failure{cause: causeRedirect, text: text, final: !mayBeDead}
}

func isWrongSecret(err error) bool { return hasReason(err, codec.ReasonAuthFailed) }

func hasReason(err error, reason codec.Reason) bool {
	server, ok := errors.AsType[*client.ServerError](err)
	return ok && server.Reason == reason.String()
}
