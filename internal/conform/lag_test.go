package conform

import "time"

// watchLag adds up the time in which this process does not run although it wants to, until stop is called.
func watchLag() (stop func() time.Duration) {
	const (
		tick      = 100 * time.Millisecond
		tolerance = 50 * time.Millisecond // how late a tick may be on a machine that has enough CPU
	)
	stopping, result := make(chan struct{}), make(chan time.Duration)
	go func() {
		var total time.Duration
		for running := true; running; {
			due := time.Now().Add(tick)
			select {
			case <-time.After(tick):
			case <-stopping:
				running = false
			}
			if late := time.Since(due); late > tolerance {
				total += late
			}
		}
		result <- total
	}()
	return func() time.Duration {
		close(stopping)
		return <-result
	}
}
