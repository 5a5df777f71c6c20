package api

import (
	"testing"
	"time"
)

func TestFormatPause(t *testing.T) {
	for left, want := range map[time.Duration]string{
		59400 * time.Millisecond:   "59 s",
		59600 * time.Millisecond:   "1 min 0 s",
		87 * time.Second:           "1 min 27 s",
		time.Hour - time.Second:    "59 min 59 s",
		23*time.Hour + time.Minute: "23 h 1 min",
	} {
		if got := FormatPause(left); got != want {
			t.Errorf("%v is written as %q, want %q", left, got, want)
		}
	}
}
