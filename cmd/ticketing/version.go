package main

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"

	"ticketing.example/internal/api"
)

// releaseVersion is set by release/dist.sh through the linker, and is empty in other builds.
var releaseVersion string

type versionCmd struct{}

// Run prints the version, the commit and the Go version.
func (versionCmd) Run(p *process) error {
	b := currentBuild()
	_, err := fmt.Fprintf(p.stdout, "ticketing %s\ncommit %s\n%s %s/%s\n", b.Version, b.Commit, b.GoVersion, runtime.GOOS, runtime.GOARCH)
	return err
}

// currentBuild returns the version information that the Go toolchain has embedded in this binary.
func currentBuild() api.Build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return buildOf(info)
}

// buildOf prefers releaseVersion to the module version, which is the commit's tag, such as v1.2.3, or else a
// Go pseudo-version.
func buildOf(info *debug.BuildInfo) api.Build {
	b := api.Build{Version: cmp.Or(releaseVersion, info.Main.Version), Commit: "unknown", GoVersion: runtime.Version()}
	if b.Version == "" || b.Version == "(devel)" {
		b.Version = "devel"
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			b.Commit = s.Value
		}
	}
	return b
}
