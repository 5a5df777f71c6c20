package main

import (
	"runtime"
	"runtime/debug"
	"testing"

	"ticketing.example/internal/api"
)

func TestBuild(t *testing.T) {
	revision := []debug.BuildSetting{{Key: "vcs", Value: "git"}, {Key: "vcs.revision", Value: "fff000"}}
	for _, c := range []struct {
		name     string
		module   string
		settings []debug.BuildSetting
		version  string
		commit   string
	}{
		{"at a tag", "v1.2.3", revision, "v1.2.3", "fff000"},
		{"after a tag, with changes", "v1.2.4-0.20261217100405-fff000+dirty", revision, "v1.2.4-0.20261217100405-fff000+dirty", "fff000"},
		{"go install of a version", "v1.2.3", nil, "v1.2.3", "unknown"},
		{"go run", "(devel)", nil, "devel", "unknown"},
		{"nothing is known", "", nil, "devel", "unknown"},
	} {
		got := buildOf(&debug.BuildInfo{Main: debug.Module{Version: c.module}, Settings: c.settings})
		if want := (api.Build{Version: c.version, Commit: c.commit, GoVersion: runtime.Version()}); got != want {
			t.Errorf("%s: %+v, want %+v", c.name, got, want)
		}
	}
}
