// Package timeconv converts the seconds of JSON messages and results to durations.
package timeconv

import "time"

// FromSeconds returns a number of seconds as a duration.
func FromSeconds(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }
