package setting

import (
	"testing"
	"time"
)

func TestDurations(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"1d": 24 * time.Hour, "24H": 24 * time.Hour, "1.5 days": 36 * time.Hour, "1w": 168 * time.Hour, "10min": 10 * time.Minute,
		"1h 30m": 90 * time.Minute, "5ms": 5 * time.Millisecond, "5S": 5 * time.Second, "\"2 secs\"\r": 2 * time.Second,
		"1M": 0, "1month": 0, "10": 0, "1 0s": 0, "1,5h": 0, "999999999d": 0,
	} {
		if got, err := ParseDuration(trimValue(text)); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q is %v, %v; want %v", text, got, err, want)
		}
	}
}
