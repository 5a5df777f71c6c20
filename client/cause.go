package client

import (
	"context"
	"errors"
	"reflect"
	"slices"
)

// This file turns a done context into the cause of a failed call.

// contextError is a context's error together with its cause when they differ.
type contextError struct{ err, cause error }

func (e contextError) Error() string   { return e.err.Error() + ": " + e.cause.Error() }
func (e contextError) Unwrap() []error { return []error{e.err, e.cause} }

// causeOf returns the error of a done context, with its cause.
func causeOf(ctx context.Context) error {
	err, cause := ctx.Err(), contextCause(ctx)
	if cause == nil || errors.Is(err, cause) {
		return err
	}
	return contextError{err, cause}
}

// contextCause is context.Cause, but it wraps a cause that contains the error of another call.
func contextCause(ctx context.Context) error {
	cause := context.Cause(ctx)
	if ClassOf(cause) == ClassNone {
		return cause
	}
	return &otherCallError{cause}
}

// otherCallError is a context's cause that contains the error of another call, as in an errgroup. That call's class
// and reason must not pass for those of the cancelled call, neither for the caller nor for this package. So there is
// no Unwrap, and Is and As search only the caller's own errors in the cause.
type otherCallError struct{ cause error }

func (e *otherCallError) Error() string { return e.cause.Error() }

// Is also matches the other call's error itself, so that errors.Is(err, context.Cause(ctx)) holds.
func (e *otherCallError) Is(target error) bool {
	if target == context.Canceled || target == context.DeadlineExceeded { // callers tell a shutdown from a failure by these
		return errors.Is(e.cause, target)
	}
	isComparable := reflect.ValueOf(target).Comparable()
	return slices.ContainsFunc(visibleErrors(e.cause), func(err error) bool {
		if isComparable && err == target {
			return true
		}
		matcher, ok := err.(interface{ Is(error) bool })
		return ok && !isCallResult(err) && matcher.Is(target)
	})
}

// As relies on errors.As to have checked that target is a valid pointer.
func (e *otherCallError) As(target any) bool {
	variable := reflect.ValueOf(target).Elem()
	for _, err := range slices.DeleteFunc(visibleErrors(e.cause), isCallResult) {
		if reflect.TypeOf(err).AssignableTo(variable.Type()) {
			variable.Set(reflect.ValueOf(err))
			return true
		}
		converter, ok := err.(interface{ As(any) bool })
		if ok && converter.As(target) {
			return true
		}
	}
	return false
}

// isCallResult reports whether err itself, and not an error that it wraps, tells the outcome of a call.
func isCallResult(err error) bool {
	switch err.(type) {
	case *CallError, *ReleaseError:
		return true
	}
	return false
}

// visibleErrors lists err and all that it wraps, in the order of errors.Is. Inside a CallError, it lists only the cause
// of that call's context, which is the caller's.
func visibleErrors(err error) []error {
	var wrapped []error
	switch err := err.(type) {
	case nil:
		return nil
	case *CallError:
		wrapped = []error{contextCauseIn(err)}
	case interface{ Unwrap() error }:
		wrapped = []error{err.Unwrap()}
	case interface{ Unwrap() []error }:
		wrapped = err.Unwrap()
	}
	visible := []error{err}
	for _, inner := range wrapped {
		visible = append(visible, visibleErrors(inner)...)
	}
	return visible
}

// contextCauseIn returns the cause of the context that has ended a call, or nil.
func contextCauseIn(call *CallError) error {
	if call.Err == context.Canceled { // see unsentContextError
		return call.Cause
	}
	done, _ := errors.AsType[contextError](call)
	return done.cause
}
