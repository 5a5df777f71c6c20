//go:build !linux

package main

import "github.com/alecthomas/kong"

type linuxCommands struct{}

type clusterDataCommands struct{}

var machineDefaults = kong.Vars{}
