package main

import (
	"strconv"

	"github.com/alecthomas/kong"

	"ticketing.example/bench"
)

// linuxCommands need what only Linux has, epoll above all.
type linuxCommands struct {
	Serve   serveCmd   `cmd:"" help:"Run a server. Default: single node, in memory, on loopback."`
	Bench   benchCmd   `cmd:"" help:"Benchmark a server and verify its replies."`
	Conform conformCmd `cmd:"" help:"Test a client in any language."`
}

// machineDefaults are defaults that depend on the machine.
var machineDefaults = kong.Vars{"loops": strconv.Itoa(defaultLoops()), "benchthreads": strconv.Itoa(bench.Defaults().Threads)}
