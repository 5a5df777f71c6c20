//go:build linux && !plainlock

package guard

import (
	"errors"
	"maps"
	"os"
	"slices"
	"sync"
	"syscall"
)

// descendant is a process below this one. It may be hidden: with the mount option hidepid, /proc shows neither the
// processes of other users nor those that forbid core dumps, such as ssh-agent. Their parents still list them.
type descendant struct {
	pid, group int          // as system calls take them; 0 if unknown, as for a process that an outer /proc hides
	stat       processState // zero if the process is hidden
}

func (d descendant) isHidden() bool { return d.stat == processState{} }

// unlistedEntry stands for the children of this process if /proc lists none of them.
const unlistedEntry = 0

// descendants returns the living descendants of this process by entry, without the subtrees of the excluded entries.
func descendants(excluded []int) map[int]descendant {
	all := descendantsWithZombies(excluded)
	maps.DeleteFunc(all, func(_ int, d descendant) bool { return d.stat.isZombie() })
	return all
}

func descendantsWithZombies(excluded []int) map[int]descendant {
	view := readProcView()
	_, err := os.Stat("/proc/thread-self/children")
	listsChildren := err == nil // needs a kernel with CONFIG_PROC_CHILDREN
	scan := sync.OnceValues(scanChildren)
	childrenOf := func(entry int, isHidden bool) []int {
		if listsChildren && !isHidden {
			return readChildren(entry)
		}
		byParent, _ := scan()
		return byParent[entry]
	}

	all := make(map[int]descendant)
	var add func(parent int, children []int)
	add = func(parent int, children []int) {
		for _, entry := range children {
			_, seen := all[entry] // a process can appear twice if it is reparented during the walk
			if seen || slices.Contains(excluded, entry) {
				continue
			}
			if d, exists := readDescendant(view, entry, parent); exists {
				all[entry] = d
				add(entry, childrenOf(entry, d.isHidden()))
			}
		}
	}
	var children []int
	if view.self != 0 {
		children = childrenOf(view.self, false)
		if len(children) == 0 { // CMD may just have left its orphans to a thread whose list was already read
			children = childrenOf(view.self, false)
		}
	}
	if len(children) == 0 && hasChildren() {
		all[unlistedEntry] = descendant{}
	}
	add(view.self, children)
	return all
}

// entryOf returns the entry of a descendant, or unlistedEntry if /proc does not tell it.
func entryOf(pid int) int {
	if readProcView().depth == 0 {
		return pid
	}
	for entry, d := range descendants(nil) {
		if d.pid == pid {
			return entry
		}
	}
	return unlistedEntry
}

// readDescendant describes an entry that was listed as a child of the entry parent.
func readDescendant(view procView, entry, parent int) (d descendant, exists bool) {
	d.pid = view.pidOf(entry)
	if d.pid == 0 {
		d.stat, _ = readProcess(entry)
		return d, slices.Contains(readChildren(parent), entry)
	}
	group, err := syscall.Getpgid(d.pid)
	if err == syscall.ESRCH {
		return d, false
	}
	d.stat, _ = readProcess(entry)
	switch {
	case err == nil:
		d.group = group
	case view.depth == 0: // a security module may refuse getpgid
		d.group = d.stat.group
	}
	if d.isHidden() && syscall.Kill(d.pid, 0) == syscall.ESRCH {
		d.stat.state = 'X' // it has just exited, but its group may live on
	}
	return d, true
}

// signalDescendants sends s to each of all for which choose returns true. If some cannot be signalled, it
// returns one of the errors.
//
// SIGKILL also goes to the process group of each descendant, even of a zombie: a program that forks and exits
// in a loop has a new pid by the time a signal arrives, but keeps its group.
func signalDescendants(s syscall.Signal, all map[int]descendant, choose func(descendant) bool) (err error) {
	parentGroup, _ := syscall.Getpgid(os.Getppid())
	spared := []int{syscall.Getpgrp(), parentGroup}
	for entry, d := range all {
		if d.pid == 0 || !choose(d) {
			continue
		}
		// Group 0 is led from another PID namespace, and kill(-1) would signal every process.
		if s == syscall.SIGKILL && d.group > 1 && !slices.Contains(spared, d.group) {
			syscall.Kill(-d.group, s) // errors are reported by the signal to the process, below
		}
		if d.stat.isZombie() {
			continue
		}
		// A pidfd pins the process, and the start time then rules out pid reuse. A hidden process must still be hidden.
		p, _ := os.FindProcess(d.pid)
		if again, _ := readProcess(entry); again.startTime == d.stat.startTime {
			if failed := p.Signal(s); failed != nil && !errors.Is(failed, os.ErrProcessDone) {
				err = failed
			}
		}
		p.Release()
	}
	return err
}
