//go:build !linux

package main

import (
	"github.com/alecthomas/kong"

	"ticketing.example/internal/prepare"
)

type linuxCommands struct{}

type clusterDataCommands struct{}

var machineDefaults = kong.Vars{}

// checkPrepared leaves the settings to serve --check on the node: this build has no server.
func checkPrepared(prepare.Settings, bool) error { return nil }
