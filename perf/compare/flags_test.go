package main

import "testing"

// Only a run with the tables' own loads may rewrite them.
func TestWhichRunsPublish(t *testing.T) {
	for name, c := range map[string]struct {
		flags flags
		want  bool
	}{
		"all parts":           {flags{zones: usualZones}, true},
		"-only":               {flags{zones: usualZones, only: "pairs"}, false},
		"-only with -update":  {flags{zones: usualZones, only: "pairs", update: true}, true},
		"-quick":              {flags{zones: usualZones, quick: true}, false},
		"-servers":            {flags{zones: usualZones, servers: "floor", update: true}, false},
		"-shape":              {flags{zones: usualZones, shape: "1x1", update: true}, false},
		"-sync of other size": {flags{zones: delays{sync: 1}}, false},
	} {
		if got := c.flags.publishes(); got != c.want {
			t.Errorf("%s: publishes is %t, want %t", name, got, c.want)
		}
	}
}
