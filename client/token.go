package client

import (
	"context"
	"time"

	"ticketing.example/codec"
)

// reservedToken reports whether a release of the token would be a probe or a hello. No grant has it.
func reservedToken(token uint64) bool { return token == 0 || token == codec.HelloToken }

// Extend sets the lease of a token that was kept elsewhere: it expires no earlier than lease
// after the call began. ErrNotHeld means that the token does not hold the key, or that the
// hold would exceed the server's MAX_HOLD; then the old lease stands. Without MAX_HOLD the
// error is ErrNoExtensions. A single node that has crashed does not take such a holder back.
func (c *Client) Extend(ctx context.Context, key string, token uint64, lease time.Duration) error {
	return c.ExtendSet(ctx, []string{key}, token, lease)
}

// ExtendSet is Extend for a key set.
func (c *Client) ExtendSet(ctx context.Context, keys []string, token uint64, lease time.Duration) error {
	set, err := joinSet(keys)
	failed := func(class Class, err, cause error) error {
		return &CallError{Op: "extend", Key: set, Class: class, Err: err, Cause: cause}
	}
	switch {
	case err != nil:
		return failed(ClassNotExecuted, err, nil)
	case lease <= 0 || lease > maxKeep:
		return failed(ClassNotExecuted, &UnsupportedDurationError{Field: "lease", Value: lease, Min: minLease, Max: maxKeep}, nil)
	case reservedToken(token):
		return failed(ClassNotGranted, ErrNotHeld, nil)
	}
	switch most, err := c.MaxHold(ctx); {
	case err != nil:
		return failed(ClassNotExecuted, ErrUnavailable, err)
	case most == 0:
		return failed(ClassNotExecuted, ErrNoExtensions, nil)
	}
	k := c.newCall(kindExtend, token, set, c.now().add(extendLimit(lease)))
	k.seconds = uint32(ceilSeconds(lease))
	switch _, v, cause := c.sendExtension(ctx, k); v {
	case verdictExtended:
		return nil
	case verdictNotHeld:
		return failed(ClassNotGranted, ErrNotHeld, nil)
	case verdictClosed, verdictRefused:
		return failed(ClassNotExecuted, cause, nil)
	default:
		return failed(ClassIndeterminate, ErrIndeterminate, cause)
	}
}
