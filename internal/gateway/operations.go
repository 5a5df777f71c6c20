package gateway

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"time"

	"ticketing.example/client"
	"ticketing.example/codec"
)

const (
	defaultLeaseSeconds = 30
	maxExtendSeconds    = 10 * 365 * 24 * 3600 // the largest MAX_HOLD
)

// operation is a route that takes a JSON body. If run returns an error, it has written nothing.
type operation struct {
	fields, required []string
	maxLeaseSeconds  int
	run              func(*Gateway, http.ResponseWriter, *http.Request, *request) error
}

var operations = map[string]operation{
	"/v1/acquire": {
		fields:          []string{"key", "keys", "wait_seconds", "lease_seconds", "limit", "shared", "name"},
		maxLeaseSeconds: codec.MaxLease, run: (*Gateway).acquire,
	},
	"/v1/extend": {
		fields: []string{"key", "keys", "token", "lease_seconds"}, required: []string{"token", "lease_seconds"},
		maxLeaseSeconds: maxExtendSeconds, run: (*Gateway).extend,
	},
	"/v1/release": {fields: []string{"key", "keys", "token"}, required: []string{"token"}, run: (*Gateway).release},
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

func (g *Gateway) acquire(w http.ResponseWriter, r *http.Request, req *request) (err error) {
	if req.waitSeconds > 0 {
		defer g.waiters.Add(-1)
		if g.waiters.Add(1) > int64(g.cfg.Waiters) {
			return busy.because("%d HTTP requests are already waiting on this node", g.cfg.Waiters)
		}
	}
	options := []client.Option{
		client.LongWait(seconds(req.waitSeconds)), client.Lease(seconds(cmp.Or(req.leaseSeconds, defaultLeaseSeconds))),
		client.Name(cmp.Or(req.name, callerName(r))),
	}
	if req.shared {
		options = append(options, client.Shared())
	} else if req.limit > 1 {
		options = append(options, client.Limit(req.limit))
	}
	var ticket *client.Ticket
	if len(req.keys) == 1 {
		ticket, err = g.locks.Acquire(r.Context(), req.keys[0], 0, options...)
	} else {
		ticket, err = g.locks.AcquireSet(r.Context(), req.keys, 0, options...)
	}
	if err != nil {
		return err
	}
	if hungUp(r) {
		_ = ticket.Release(context.Background())
		return indeterminate.because("the connection was closed before the reply")
	}
	if reply(w, result{Token: ticket.Token(), ValidMillis: ticket.Deadline().Sub(req.arrived).Milliseconds()}) != nil {
		_ = ticket.Release(context.Background()) // failing that, the lease expires
	}
	return nil
}

// callerName is the holder name of a caller that gives none.
func callerName(r *http.Request) string {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
		if name := r.TLS.PeerCertificates[0].Subject.CommonName + " " + host; codec.CheckName(name) {
			return name
		}
	}
	return "client " + host
}

func (g *Gateway) extend(w http.ResponseWriter, r *http.Request, req *request) error {
	lease := seconds(req.leaseSeconds)
	err := g.locks.ExtendSet(r.Context(), req.keys, req.token, lease)
	if err == nil {
		reply(w, result{ValidMillis: lease.Milliseconds()})
	}
	return err
}

func (g *Gateway) release(w http.ResponseWriter, r *http.Request, req *request) error {
	err := g.locks.ReleaseSet(r.Context(), req.keys, req.token)
	if err == nil {
		reply(w, result{})
	}
	return err
}
