package main

import (
	"errors"

	"github.com/alecthomas/kong"

	"ticketing.example/internal/config/setting"
)

// heldError marks an acquire that failed because another client held the key.
type heldError struct {
	error
	holderDisconnected bool // the holder is known to have gone, without a release or a keep
}

func (e heldError) Unwrap() error { return e.error }

// optionalCode is a flag value for an exit code, which distinguishes 0 from not given.
type optionalCode struct {
	given bool
	value setting.Count
}

// Decode implements kong.MapperValue.
func (c *optionalCode) Decode(ctx *kong.DecodeContext) error {
	c.given = true
	return c.value.Decode(ctx)
}

// skipQuietly turns a heldError into a silent exit with --conflict-exit-code, if that flag is given. A job with
// --keep must run once, so it is not skipped for a holder that has gone without finishing it.
func (c *lockCmd) skipQuietly(err error) error {
	held, isHeld := errors.AsType[heldError](err)
	if !isHeld || !c.Conflict.given {
		return err
	}
	if held.holderDisconnected && c.Keep != 0 {
		return err
	}
	return silentExit(c.Conflict.value)
}
