//go:build linux && !plainlock

package guard

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
)

// unkillables are the descendants that this process cannot signal. The keys stay locked for them.
type unkillables struct {
	ofOtherUser []string // "name[pid]" of those that it may not signal, as after sudo
	withoutPID  []string // descriptions of those whose pid /proc does not tell
}

// descendantNames names each of descendants(excluded), by whether this process can signal it.
func descendantNames(excluded []int) (killable []string, unkillable unkillables) {
	all := descendants(excluded)
	for _, entry := range slices.Sorted(maps.Keys(all)) {
		pid := all[entry].pid
		name := fmt.Sprintf("%s[%d]", readName(entry), pid)
		switch {
		case entry == unlistedEntry:
			unkillable.withoutPID = append(unkillable.withoutPID, "unlisted children")
		case pid == 0:
			unkillable.withoutPID = append(unkillable.withoutPID, fmt.Sprintf("pid %d of an outer PID namespace", entry))
		case syscall.Kill(pid, 0) == syscall.EPERM:
			unkillable.ofOtherUser = append(unkillable.ofOtherUser, name)
		default:
			killable = append(killable, name)
		}
	}
	return killable, unkillable
}

func (u unkillables) exist() bool { return len(u.ofOtherUser)+len(u.withoutPID) > 0 }

// warnLocked says for which processes the keys stay locked.
func (u unkillables) warnLocked(warn func(error), key string) {
	if len(u.ofOtherUser) > 0 {
		warn(fmt.Errorf("cannot kill processes of another user: %s; %q stays locked until they exit or the lock ends",
			strings.Join(u.ofOtherUser, ", "), key))
	}
	if len(u.withoutPID) > 0 {
		warn(fmt.Errorf("cannot kill processes that /proc hides: %s; %q stays locked until they exit or the lock ends; "+
			"give lock's PID namespace its own /proc", strings.Join(u.withoutPID, ", "), key))
	}
}

// warnOutlived names the processes that outlive the lock.
func (u unkillables) warnOutlived(warn func(error), key string) {
	if len(u.ofOtherUser) > 0 {
		warn(outlivedWarning(key, u.ofOtherUser))
	}
	if len(u.withoutPID) > 0 {
		warn(fmt.Errorf("the lock on %q is ending, and processes that /proc hides still run: %s; waiting until they exit",
			key, strings.Join(u.withoutPID, ", ")))
	}
}
