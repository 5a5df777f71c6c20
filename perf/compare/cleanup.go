package main

import (
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
)

// created is what a signal must not leave behind: servers and directories. Connections are not
// among them, because a measurement still uses them then.
var created struct {
	sync.Mutex // held while one is created, and from a signal until the exit
	removers   []func()
}

// create calls f, and has its result called once: when the rig closes, or after a signal.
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

// cleanUpOnSignal has SIGINT and SIGTERM remove what was created, and exit. The result must
// be called before any other exit. After a signal it blocks: the measurement has only lost its servers.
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
