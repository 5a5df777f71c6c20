package main

import (
	"errors"
	"strconv"

	"github.com/alecthomas/kong"

	"ticketing.example/internal/setting"
)

// Exit codes; docs/reference/cli.md lists them for users.
const (
	exitOK          = 0
	exitEnvironment = 1 // the settings are right and the machine says no
	exitSetting     = 2 // a bad setting, flag or command: nothing was started

	// Of the client commands.
	exitTimeout       = 10 // not granted in time
	exitBusy          = 11
	exitNotHeld       = 12
	exitIndeterminate = 13
	exitNoSession     = 14  // nothing was asked of a server
	exitLeaseExpired  = 15  // lock: the lease ended while its command still ran
	exitDenied        = 16  // the user may not use the key
	exitSignal        = 128 // added to the number of the signal that ended it
)

// exitError is an error that decides the exit code.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }
func (e *exitError) Unwrap() error { return e.err }

// silentExit is an exit code that says all there is to say: no message comes
// with it.
type silentExit int

func (e silentExit) Error() string { return "exit status " + strconv.Itoa(int(e)) }

func settingFailed(err error) error { return &exitError{exitSetting, err} }

// exitCode returns what the process ends with after err.
func exitCode(err error) int {
	var chosen *exitError
	var refused *setting.Error
	var usage *kong.ParseError
	var status silentExit
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &status):
		return int(status)
	case errors.As(err, &chosen):
		return chosen.code
	case errors.As(err, &refused) && !refused.Machine:
		return exitSetting
	case errors.As(err, &usage):
		return exitSetting
	}
	return exitEnvironment
}
