package procs

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strings"
)

// noQuota is larger than any number of CPUs.
const noQuota = math.MaxInt32

// QuotaCPUs returns the smallest CPU quota of the process's cgroup and its ancestors, rounded up to whole CPUs. Without
// a quota under /sys/fs/cgroup, the result is larger than any number of CPUs.
//
// GOMAXPROCS is no substitute. Go's default ignores the quota of a parent cgroup, such as a systemd slice, and an
// explicit value ignores every quota.
func QuotaCPUs() int { return quotaCPUs(os.DirFS("/")) }

func quotaCPUs(root fs.FS) int {
	read := func(elements ...string) string {
		text, _ := fs.ReadFile(root, path.Join(elements...)) // a missing file means no quota
		return string(text)
	}
	const version2, version1 = "sys/fs/cgroup", "sys/fs/cgroup/cpu"
	least := noQuota
	// The quota of each ancestor applies too. And a container may see its own cgroup at the root, whatever its path.
	for group := cpuCgroup(read("proc/self/cgroup")); ; group = path.Dir(group) {
		least = min(least,
			parseQuota(read(version2, group, "cpu.max")),
			parseQuota(read(version1, group, "cpu.cfs_quota_us")+read(version1, group, "cpu.cfs_period_us")))
		if group == "/" {
			return least
		}
	}
}

// cpuCgroup returns the absolute path of the cgroup that has the CPU controller, given the text of /proc/self/cgroup.
func cpuCgroup(text string) string {
	unified := "/"
	for line := range strings.SplitSeq(text, "\n") {
		_, afterID, _ := strings.Cut(line, ":")
		controllers, group, isEntry := strings.Cut(afterID, ":")
		switch {
		case slices.Contains(strings.Split(controllers, ","), "cpu"):
			return path.Join("/", group)
		case isEntry && controllers == "":
			unified = path.Join("/", group)
		}
	}
	return unified
}

// parseQuota turns a quota and its period into whole CPUs. The quotas "max" and -1 mean that there is none.
func parseQuota(text string) int {
	var quota, period float64
	if _, err := fmt.Sscan(text, &quota, &period); err != nil || quota <= 0 || period <= 0 {
		return noQuota
	}
	return int(min(math.Ceil(quota/period), noQuota))
}
