//go:build linux && !plainlock

package guard

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// processState is what proc_pid_stat(5) says of a process.
type processState struct {
	state                  byte // 'Z' and 'X': it has ended
	parent, group, session int
	startTime              uint64 // with the number it names one process for ever
}

func (s processState) isZombie() bool { return s.state == 'Z' || s.state == 'X' }

func readProcess(pid int) (processState, error) {
	var s processState
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return s, err
	}
	fields := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:]) // the name before it may hold anything
	if len(fields) < 20 {
		return s, errors.New("stat: too few fields")
	}
	_, err = fmt.Sscanf(string(bytes.Join(fields[:4], []byte(" "))), "%c %d %d %d", &s.state, &s.parent, &s.group, &s.session)
	if err == nil {
		s.startTime, err = strconv.ParseUint(string(fields[19]), 10, 64)
	}
	return s, err
}

// descendants returns the living processes that this one has started, and those
// that they have started. What is below one of others is left out.
func descendants(excluded []int) (map[int]processState, error) {
	all, err := descendantsWithZombies(excluded)
	maps.DeleteFunc(all, func(_ int, s processState) bool { return s.isZombie() })
	return all, err
}

// descendantNames returns "name[pid]" for each living descendant.
func descendantNames() (names []string) {
	all, _ := descendants(nil)
	for _, pid := range slices.Sorted(maps.Keys(all)) {
		if name, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/comm"); err == nil {
			names = append(names, fmt.Sprintf("%s[%d]", bytes.TrimSpace(name), pid))
		}
	}
	return names
}

func descendantsWithZombies(excluded []int) (map[int]processState, error) {
	children := readChildren
	if _, err := os.Stat("/proc/thread-self/children"); err != nil { // a kernel without CONFIG_PROC_CHILDREN
		byParent, err := scanChildren()
		if err != nil {
			return nil, err
		}
		children = func(pid int) []int { return byParent[pid] }
	}
	all := make(map[int]processState)
	for parents := []int{os.Getpid()}; len(parents) > 0; parents = parents[1:] {
		for _, pid := range children(parents[0]) {
			_, seen := all[pid] // its parent has ended meanwhile
			s, err := readProcess(pid)
			if seen || err != nil || slices.Contains(excluded, pid) {
				continue
			}
			all[pid] = s
			parents = append(parents, pid)
		}
	}
	return all, nil
}

// readChildren returns the children of a process: each of its threads has a list.
func readChildren(pid int) (all []int) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		text, _ := os.ReadFile(list) // the thread may have ended
		for _, word := range strings.Fields(string(text)) {
			if child, err := strconv.Atoi(word); err == nil {
				all = append(all, child)
			}
		}
	}
	return all
}

// scanChildren finds the children of every process by looking at all there are.
func scanChildren() (map[int][]int, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	byParent := make(map[int][]int)
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if s, err := readProcess(pid); err == nil {
			byParent[s.parent] = append(byParent[s.parent], pid)
		}
	}
	return byParent, nil
}

// signalDescendants sends s to each of them for which choose is true. It returns
// the error of one that cannot be signalled.
//
// SIGKILL goes to the whole group of each, also of one that has ended: a program that forks and
// exits all the time has another process when a signal comes, but keeps its group.
func signalDescendants(s syscall.Signal, excluded []int, choose func(processState) bool) (err error) {
	all, err := descendantsWithZombies(excluded)
	parentGroup, _ := syscall.Getpgid(os.Getppid())
	spared := []int{syscall.Getpgrp(), parentGroup}
	for pid, state := range all {
		if !choose(state) {
			continue
		}
		if s == syscall.SIGKILL && state.group > 1 && !slices.Contains(spared, state.group) { // 0: led from another namespace
			syscall.Kill(-state.group, s) // the process itself follows, with its error
		}
		if state.isZombie() {
			continue
		}
		p, _ := os.FindProcess(pid) // from here on it names one process, which is then compared with the one seen
		if again, gone := readProcess(pid); gone == nil && again.startTime == state.startTime {
			if failed := p.Signal(s); failed != nil && !errors.Is(failed, os.ErrProcessDone) {
				err = failed
			}
		}
		p.Release()
	}
	return err
}
