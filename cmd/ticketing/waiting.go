package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"ticketing.example/client"
)

const (
	// waitReportDelay is how long there is no connection before stderr says so.
	waitReportDelay = time.Second
	// connectionPollInterval is how often the connection is looked at.
	connectionPollInterval = 100 * time.Millisecond
	// holderLookupTimeout is how long the line that announces a wait is held back for the holder's name.
	holderLookupTimeout = 2 * time.Second
)

// reportWait says on stderr, once for each time without a connection, what is in the way and until
// when it is tried, until stop is called. On a terminal it also says once that the keys are waited
// for, and who holds them.
func (f *attemptFlags) reportWait(p *process, cl *client.Client, keys []string, deadline time.Time) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		poll := time.NewTicker(connectionPollInterval)
		defer poll.Stop()
		key, until := strings.Join(keys, " "), deadline.Format(time.TimeOnly)
		var since time.Time // when there was no connection first; zero: there is one
		reported := false
		begun, announce := time.Now(), isTerminal(p.stderr) && !isNull(p.stderr.(*os.File))
		holder := make(chan string, 1)
		for {
			select {
			case now := <-poll.C:
				switch reason := cl.Unavailable(); {
				case reason == nil:
					since, reported = time.Time{}, false
					if announce && now.Sub(begun) >= waitReportDelay {
						announce = false
						go f.findHolder(ctx, keys, holder)
					}
				case since.IsZero():
					since = now
				case !reported && now.Sub(since) >= waitReportDelay:
					reported = true
					p.printError(fmt.Errorf("waiting for %q: no connection yet: %w; trying until %s", key, reason, until))
				}
			case text := <-holder:
				p.printError(fmt.Errorf("waiting for %q until %s%s", key, until, text))
			case <-ctx.Done():
				return
			}
		}
	}()
	return func() { cancel(); <-done }
}

func isNull(file *os.File) bool {
	info, _ := file.Stat()
	null, _ := os.Stat(os.DevNull)
	return os.SameFile(info, null)
}

// findHolder sends the end of the line that announces a wait; it is empty if the holder is unknown.
// It has a client of its own, which nobody waits for: closing a client waits for its unanswered requests.
func (f *attemptFlags) findHolder(ctx context.Context, keys []string, found chan<- string) {
	cl, err := client.New(f.observerConfig)
	if err != nil {
		found <- ""
		return
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, holderLookupTimeout)
	defer cancel()
	// Keys are taken in sorted order, so this process may itself hold those before the one that it waits for.
	for _, key := range slices.Backward(slices.Sorted(slices.Values(keys))) {
		if f.slots {
			key += "/1"
		}
		if info, err := cl.Inspect(ctx, key); err == nil && info.Waiters > 0 {
			found <- fmt.Sprintf(": %q is %v", key, info)
			return
		}
	}
	found <- ""
}
