package client

import (
	"context"
	"errors"
	"net"
	"testing"
)

// Close waits for look-ups, so a silent name server must not hold them up.
func TestALookupEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	silent := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		cancel()
		<-t.Context().Done()
		return nil, net.ErrClosed
	}}
	if _, err := lookupWith(silent)(ctx, "lock.test"); !errors.Is(err, context.Canceled) {
		t.Fatalf("error is %v, want context.Canceled", err)
	}
}
