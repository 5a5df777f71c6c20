package main

import (
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
)

// created lists the servers and directories to remove on a signal. Connections are not listed, because a
// measurement is still using them at that point.
var created struct {
	sync.Mutex // held during each creation, and from a signal until the exit
	removers   []func()
}

// create calls f, which creates a resource. The remove function that f returns is called once: when the rig
// (the owner of one measurement's resources) closes, or after a signal.
func (r *rig) create(f func() (remove func(), err error)) error {
	created.Lock()
	defer created.Unlock()
	remove, err := f()
	if err == nil {
		remove = sync.OnceFunc(remove)
		created.removers = append(created.removers, remove)
		r.onClose(remove)
	}
	return err
}

// cleanUpOnSignal makes SIGINT and SIGTERM remove the created resources and exit. Call beforeExit before any
// other exit. After a signal it blocks forever, so that the errors caused by the removal are not reported.
func cleanUpOnSignal() (beforeExit func()) {
	caught := make(chan os.Signal, 1)
	signal.Notify(caught, syscall.SIGINT, syscall.SIGTERM)
	go func() {
		s := <-caught
		created.Lock()
		for _, remove := range slices.Backward(created.removers) {
			remove()
		}
		os.Exit(128 + int(s.(syscall.Signal)))
	}()
	return created.Lock
}
