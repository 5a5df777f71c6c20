package procs

import (
	"testing"
	"testing/fstest"
)

func TestQuotaCPUs(t *testing.T) {
	type files map[string]string
	for name, c := range map[string]struct {
		membership string
		files      files
		want       int
	}{
		"no cgroups":        {"", nil, noQuota},
		"no quota":          {"0::/", files{"cpu.max": "max 100000"}, noQuota},
		"a quarter":         {"0::/", files{"cpu.max": "25000 100000"}, 1},
		"exactly one":       {"0::/a", files{"a/cpu.max": "100000 100000"}, 1},
		"just over one":     {"0::/a", files{"a/cpu.max": "100001 100000"}, 2},
		"a stricter parent": {"0::/a/b", files{"a/cpu.max": "30 10", "a/b/cpu.max": "80 10"}, 3},
		"a stricter child":  {"0::/a/b", files{"a/cpu.max": "80 10", "a/b/cpu.max": "30 10"}, 3},
		"another's quota":   {"0::/a", files{"b/cpu.max": "10 10"}, noQuota},
		"v1 without quota":  {"1:cpu:/", files{"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "10"}, noQuota},
		"v1 beside v2":      {"2:cpuset:/b\n1:cpu,cpuacct:/a\n0::/c", files{"cpu/a/cpu.cfs_quota_us": "5", "cpu/a/cpu.cfs_period_us": "10"}, 1},
		"v1 in a container": {"1:cpu:/docker/a", files{"cpu/cpu.cfs_quota_us": "20", "cpu/cpu.cfs_period_us": "10"}, 2},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.membership + "\n")}}
		for file, text := range c.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		if got := quotaCPUs(root); got != c.want {
			t.Errorf("%s: %d CPUs, want %d", name, got, c.want)
		}
	}
}
