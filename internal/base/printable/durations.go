package printable

import (
	"fmt"
	"time"

	"ticketing.example/internal/base/timeconv"
)

// Seconds formats a number of seconds as a rounded duration.
func Seconds(s float64) string {
	d := timeconv.FromSeconds(s)
	if d < time.Minute {
		return d.Round(100 * time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}

// Millis formats a number of seconds as milliseconds.
func Millis(seconds float64) string { return fmt.Sprintf("%.1f ms", seconds*1000) }
