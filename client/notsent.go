package client

import "errors"

// ErrNotSent matches the error of a Release or Extend that reached no server which could have
// executed it, even if the error's class is indeterminate (§3.2).
var ErrNotSent = errors.New("the request was not sent")

// notSent marks a cause as ErrNotSent, and keeps its text.
type notSent struct{ error }

func (e notSent) Unwrap() []error { return []error{e.error, ErrNotSent} }
