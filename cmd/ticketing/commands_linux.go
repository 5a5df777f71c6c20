package main

import (
	"strconv"

	"github.com/alecthomas/kong"

	"ticketing.example/bench"
)

// linuxCommands are the commands that depend on Linux, above all on epoll. See commands_other.go for other systems.
type linuxCommands struct {
	Serve   serveCmd   `cmd:"" help:"Run a server. Default: single node, in memory, on loopback."`
	Bench   benchCmd   `cmd:"" help:"Benchmark a server and verify its replies."`
	Conform conformCmd `cmd:"" help:"Test a client in any language."`
}

// machineDefaults are the values of ${loops} and ${benchthreads} in the flags' default tags.
var machineDefaults = kong.Vars{"loops": strconv.Itoa(defaultLoops()), "benchthreads": strconv.Itoa(bench.Defaults().Threads)}
