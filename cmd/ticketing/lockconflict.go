package main

import (
	"errors"

	"github.com/alecthomas/kong"

	"ticketing.example/internal/setting"
)

// heldError is the error of a wait for which the server answered that another client held the key.
type heldError struct{ error }

func (e heldError) Unwrap() error { return e.error }

// optionalCode is an exit code that may be left out.
type optionalCode struct {
	given bool
	value setting.Count
}

// Decode implements kong.MapperValue.
func (c *optionalCode) Decode(ctx *kong.DecodeContext) error {
	c.given = true
	return c.value.Decode(ctx)
}

// skipQuietly applies --conflict-exit-code to the error of the wait.
func (c *lockCmd) skipQuietly(err error) error {
	if _, held := errors.AsType[heldError](err); !held || !c.Conflict.given {
		return err
	}
	return silentExit(c.Conflict.value)
}
