package main

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"

	"ticketing.example/internal/test/servertest"
)

// This file starts the servers that the load generator measures.

// subject is a server under test: how to start it, and the wire protocol that takes its locks.
type subject struct {
	id      string // for the -servers flag
	title   string
	program string // must be installed; empty for our own servers
	start   func(*rig) (*process, error)
	proto   func() protocol
}

var (
	bareLoop    = subject{"floor", "bare epoll loop that grants everything", "", startBareLoop, newTicketingProtocol}
	redisSetDel = subject{"redis-set-del", "Redis, `SET NX PX` and `DEL`", "redis-server", startRedis, newSetDel}
	redisLua    = subject{"redis-lua", "Redis, release checked in Lua", "redis-server", startRedis, newLua}
	redisBlpop  = subject{"redis-blpop", "Redis, `BLPOP`", "redis-server", startRedis, newBlpop}
)

// highLimits are server settings that no measurement can exceed.
var highLimits = []string{"MAX_CONNECTIONS=8192", "MAX_KEYS=4000000", "MAX_WAITERS=16384", "MAX_TOTAL_WAITERS=65536"}

// defaultLoops returns the server's default number of event loops: half of the CPUs.
func defaultLoops() int { return max(1, runtime.NumCPU()/2) }

func ticketing(loops int, settings ...string) subject {
	return subject{
		id:    fmt.Sprint("ticketing-", loops),
		title: fmt.Sprintf("Ticketing, `LOOPS=%d`", loops),
		start: ticketingStarter("", loops, settings),
		proto: newTicketingProtocol,
	}
}

// ticketingBinary returns a subject that runs the given Ticketing binary, such as an earlier version. An empty
// binary means the one under test.
func ticketingBinary(binary string, loops int, settings ...string) subject {
	id := fmt.Sprint("before-", loops)
	return subject{id: id, title: id, start: ticketingStarter(binary, loops, settings), proto: newTicketingProtocol}
}

func ticketingStarter(binary string, loops int, settings []string) func(*rig) (*process, error) {
	return func(r *rig) (*process, error) {
		return r.launch("ticketing", servertest.Command(cmp.Or(binary, r.binary), append([]string{fmt.Sprint("LOOPS=", loops)}, settings...)...))
	}
}

// under returns a contestant that starts s and loads it with w.
func (s subject) under(w workload) contestant {
	return func(r *rig) (load, error) {
		p, err := s.start(r)
		if err != nil {
			return nil, err
		}
		return r.generate(p, s, w)
	}
}

// isInstalled reports whether a program is installed, and prints a note if not.
func (o *options) isInstalled(program string) bool {
	_, err := exec.LookPath(program)
	if err != nil {
		o.logf("  left out: %v", err)
	}
	return err == nil
}

func (o *options) installed(all ...subject) []subject {
	return slices.DeleteFunc(all, func(s subject) bool { return s.program != "" && !o.isInstalled(s.program) })
}

// startSelf runs this program as a minimal baseline server (package floor).
func (r *rig) startSelf(variables ...string) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), variables...)
	return r.launch("floor", cmd)
}

// startBareLoop runs the baseline server with GOMAXPROCS=1, like a Ticketing server with one event loop.
func startBareLoop(r *rig) (*process, error) {
	return r.startSelf(floorVariable+"=poller", "GOMAXPROCS=1")
}

// startRedis runs Redis without persistence, and without I/O threads, which cost more CPU per operation.
func startRedis(r *rig) (*process, error) {
	addr := servertest.FreeAddr()
	return r.launchAt(addr, exec.Command("redis-server", "--bind", servertest.Host, "--port", portOf(addr),
		"--save", "", "--appendonly", "no", "--loglevel", "warning", "--maxclients", "10000"))
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}
