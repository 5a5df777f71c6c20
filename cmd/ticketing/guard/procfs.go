//go:build linux && !plainlock

package guard

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// procView says how /proc numbers the processes. An "entry" is a process's number in /proc, and a "pid" is its number
// in this process's PID namespace, which system calls take. The two differ if /proc belongs to an outer namespace, as
// under "unshare --pid" without --mount-proc. A signal to an entry would then hit an unrelated process.
type procView struct {
	self  int // this process's entry; 0 if /proc does not show it
	depth int // by how many levels this PID namespace lies below that of /proc
}

// unknownDepth is the depth if /proc is not this namespace's, and does not translate its entries.
const unknownDepth = math.MaxInt

// readProcView is not cached, because CMD can mount another /proc.
func readProcView() procView {
	link, _ := os.Readlink("/proc/self")
	self, _ := strconv.Atoi(link)
	switch pids := readStatus(self, "NSpid"); {
	case len(pids) > 0:
		return procView{self, len(pids) - 1}
	case self == os.Getpid(): // NSpid needs Linux 4.1
		return procView{self, 0}
	}
	return procView{self, unknownDepth}
}

// pidOf returns the pid of an ancestor or a descendant, or of an entry for which inNamespace is true. It returns 0 if
// the process has none, or /proc does not tell it.
func (v procView) pidOf(entry int) int {
	if v.depth == 0 {
		return entry
	}
	pids := readStatus(entry, "NSpid")
	if v.depth >= len(pids) {
		return 0
	}
	pid, _ := strconv.Atoi(pids[v.depth])
	return pid
}

// inNamespace reports whether an entry is known to have a pid. An outer /proc also lists sibling namespaces.
func (v procView) inNamespace(entry int) bool {
	if v.depth == 0 {
		return true
	}
	own, _ := os.Readlink(procPath(v.self, "ns/pid"))
	other, err := os.Readlink(procPath(entry, "ns/pid"))
	return err == nil && other == own
}

func procPath(entry int, file string) string { return "/proc/" + strconv.Itoa(entry) + "/" + file }

// processState holds fields of /proc/ENTRY/stat; see proc_pid_stat(5).
type processState struct {
	state                  byte   // 'Z' or 'X' means that the process has exited
	parent, group, session int    // entries
	startTime              uint64 // together with the entry, identifies a process despite the reuse of numbers
}

func (s processState) isZombie() bool { return s.state == 'Z' || s.state == 'X' }

func readProcess(entry int) (processState, error) { return readStat(procPath(entry, "stat")) }

func readStat(path string) (processState, error) {
	var s processState
	text, err := os.ReadFile(path)
	if err != nil {
		return s, err
	}
	fields := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:]) // the fields follow the name, which may contain any byte
	if len(fields) < 20 {
		return s, errors.New("stat: too few fields")
	}
	_, err = fmt.Sscanf(string(bytes.Join(fields[:4], []byte(" "))), "%c %d %d %d", &s.state, &s.parent, &s.group, &s.session)
	if err == nil {
		s.startTime, err = strconv.ParseUint(string(fields[19]), 10, 64)
	}
	return s, err
}

// readStatus returns the words of one field of /proc/ENTRY/status, or none if the process is hidden or gone.
func readStatus(entry int, field string) []string {
	status, _ := os.ReadFile(procPath(entry, "status"))
	_, rest, _ := strings.Cut(string(status), "\n"+field+":")
	line, _, _ := strings.Cut(rest, "\n")
	return strings.Fields(line)
}

// signalSet has one bit per signal.
type signalSet uint64

func (set signalSet) has(s syscall.Signal) bool { return set&(1<<(s-1)) != 0 }

// readSignalSet returns a field of /proc/ENTRY/status such as SigIgn. It is empty if the process is hidden or gone.
func readSignalSet(entry int, field string) signalSet {
	set, _ := strconv.ParseUint(strings.Join(readStatus(entry, field), ""), 16, 64)
	return signalSet(set)
}

// readName returns a process's name, or "" if it is hidden or gone.
func readName(entry int) string {
	name, _ := os.ReadFile(procPath(entry, "comm"))
	return strings.TrimSpace(string(name))
}

// readChildren returns the entries of a process's children, even of hidden ones. The kernel lists them per thread.
func readChildren(entry int) (all []int) {
	lists, _ := filepath.Glob(procPath(entry, "task/*/children"))
	for _, list := range lists {
		text, _ := os.ReadFile(list) // the thread may have exited
		for _, word := range strings.Fields(string(text)) {
			if child, err := strconv.Atoi(word); err == nil {
				all = append(all, child)
			}
		}
	}
	return all
}

// scanChildren reads all of /proc, and returns the children of every process by the parent's entry.
func scanChildren() (map[int][]int, error) {
	files, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	byParent := make(map[int][]int)
	for _, file := range files {
		entry, err := strconv.Atoi(file.Name())
		if err != nil {
			continue
		}
		if s, err := readProcess(entry); err == nil {
			byParent[s.parent] = append(byParent[s.parent], entry)
		}
	}
	return byParent, nil
}
