// Package signals catches signals for the client commands: those that interrupt the wait for a key, and those
// that ticketing lock forwards to its command.
//
// A signal that was ignored at the start, as after nohup, stays ignored.
package signals

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"slices"
	"syscall"
)

// Catch delivers the given signals to a new channel until stop is called.
func Catch(all []syscall.Signal) (signals chan os.Signal, stop func()) {
	signals = make(chan os.Signal, 64)
	Add(signals, all)
	return signals, func() { signal.Stop(signals) }
}

// Add subscribes the channel to more signals, except those that are ignored.
func Add(signals chan<- os.Signal, all []syscall.Signal) {
	for _, s := range all {
		if !signal.Ignored(s) {
			signal.Notify(signals, s)
		}
	}
}

// Drain empties a channel from Catch, and returns its signals. They include those that this process has
// received, but that the runtime had yet to deliver.
func Drain(signals <-chan os.Signal) (all []syscall.Signal) {
	// Stopping a subscribed channel waits for deliveries in progress, to any channel. The null signal changes no handler.
	barrier := make(chan os.Signal, 1)
	signal.Notify(barrier, syscall.Signal(0))
	signal.Stop(barrier)
	for len(signals) > 0 {
		all = append(all, (<-signals).(syscall.Signal))
	}
	return all
}

// interruption is the cause of a context that a signal has canceled.
type interruption struct{ signal syscall.Signal }

func (i *interruption) Error() string { return Name(i.signal) }

// Until returns a context that is canceled by the first terminating signal (see Terminating) from the channel.
// Other signals before that are dropped. After stop, signals stay in the channel.
func Until(ctx context.Context, signals <-chan os.Signal) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case s := <-signals:
				if s := s.(syscall.Signal); slices.Contains(Terminating, s) {
					cancel(&interruption{s})
					return
				}
			case <-quit:
				return
			}
		}
	}()
	return ctx, func() { close(quit); <-done; cancel(nil) }
}

// Cause returns the signal that canceled a context from Until, or 0 if none did.
func Cause(ctx context.Context) syscall.Signal {
	var i *interruption
	if !errors.As(context.Cause(ctx), &i) {
		return 0
	}
	return i.signal
}
