package servertest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// LimitCPU moves the server into a new cgroup with a quota, such as 0.25 CPUs in each period. It needs root.
func (s *Server) LimitCPU(cpus float64, period time.Duration) {
	s.t.Helper()
	quota := int(cpus * float64(period.Microseconds()))
	parent, limits := "/sys/fs/cgroup", map[string]string{"cpu.max": fmt.Sprint(quota, period.Microseconds())}
	if _, err := os.Stat(parent + "/cpu/cpu.cfs_quota_us"); err == nil { // cgroup v1
		parent, limits = parent+"/cpu", map[string]string{"cpu.cfs_quota_us": fmt.Sprint(quota), "cpu.cfs_period_us": fmt.Sprint(period.Microseconds())}
	}
	dir, err := os.MkdirTemp(parent, "ticketing-test-")
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		s.Kill() // only an empty cgroup can be removed
		os.Remove(dir)
	})
	limits["cgroup.procs"] = fmt.Sprint(s.Pid())
	for file, value := range limits {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, file), []byte(value), 0))
	}
	if err != nil {
		s.t.Fatal(err)
	}
}
