package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/servertest"
)

// subject is a way to take and give back a lock that is measured: a server with
// its settings, and the protocol that drives it.
type subject struct {
	id    string // in the JSON file, and what targets name
	title string // in tables
	short string // in plots
	start func(*options) (*process, error)
	proto func() protocol // nil: etcd, which has a driver of its own
}

const (
	loops1   = "ticketing-1"
	loops2   = "ticketing-2"
	bare     = "floor"
	setDel   = "redis-set-del"
	lua      = "redis-lua"
	blpop    = "redis-blpop"
	memcache = "memcached"
	etcdLock = "etcd"
)

// pairSubjects are the ways to take and release a lock that no other client wants.
func pairSubjects() []subject {
	two := ticketing(2, "LOOP_THREADS=2")
	two.title += ", fixed on 2 threads"
	all := []subject{ticketing(1), two, ticketing(8)}
	if usual := usualLoops(); usual > 2 && usual != 8 {
		all = append(all, ticketing(usual))
	}
	return append(all,
		subject{bare, "floor: bare netpoll loop", "floor", startFloor, newTicketingProtocol},
		subject{setDel, "Redis, SET NX PX and DEL", "Redis DEL", startRedis, newSetDel},
		subject{lua, "Redis, SET NX PX and Lua compare-and-delete", "Redis Lua", startRedis, newLua},
		subject{memcache, "memcached, add and delete", "memcached", startMemcached, newMemcached},
		subject{etcdLock, "etcd, lease with txn and delete", "etcd", startEtcd, nil})
}

// usualLoops is the LOOPS a server chooses by itself: half of the CPUs.
func usualLoops() int { return max(1, runtime.NumCPU()/2) }

// ticketing is our server with a number of loops.
func ticketing(loops int, settings ...string) subject {
	title := fmt.Sprintf("Ticketing, LOOPS=%d", loops)
	if loops == usualLoops() {
		title += " (the default here)"
	}
	start := func(o *options) (*process, error) {
		return launch(title, servertest.Command(o.binary, append([]string{"LOOPS=" + strconv.Itoa(loops)}, settings...)...))
	}
	n := strconv.Itoa(loops)
	return subject{"ticketing-" + n, title, "LOOPS=" + n, start, newTicketingProtocol}
}

// earlier is ticketing with another binary.
func earlier(binary string, loops int) subject {
	s := ticketing(loops)
	start := s.start
	s.id, s.title = fmt.Sprintf("before-%d", loops), "Before: "+s.title
	s.start = func(o *options) (*process, error) {
		with := *o
		with.binary = binary
		return start(&with)
	}
	return s
}

// startFloor runs the floor with as many processors as loops, as Ticketing does.
func startFloor(*options) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), floorVariable+"=1", "GOMAXPROCS=1")
	return launch("floor", cmd)
}

// startRedis runs Redis without persistence. Its commands run on one thread
// always, and one thread does its network work unless io-threads is raised,
// which costs more CPU for each operation.
func startRedis(*options) (*process, error) {
	return startPlain("redis-server", func(addr, dir string) []string {
		return []string{"--bind", servertest.Host, "--port", portOf(addr), "--dir", dir, "--save", "", "--appendonly", "no",
			"--loglevel", "warning", "--maxclients", "10000"}
	})
}

// startMemcached runs memcached with one thread, memory for a million items, and
// as many requests of a connection in one go as a pipeline has here.
func startMemcached(*options) (*process, error) {
	return startPlain("memcached", func(addr, dir string) []string {
		args := []string{"-l", servertest.Host, "-p", portOf(addr), "-U", "0", "-t", "1", "-m", "1024", "-c", "9000", "-R", "64"}
		if os.Getuid() == 0 {
			args = append(args, "-u", "root")
		}
		return args
	})
}

// startEtcd runs one member, with its files in memory where that is possible:
// fdatasync costs nothing then.
func startEtcd(*options) (*process, error) {
	dir, err := scratch()
	if err != nil {
		return nil, err
	}
	return startEtcdIn(dir)
}

// startEtcdIn runs one member with its files in dir, which need not be there.
func startEtcdIn(dir string) (*process, error) {
	peer := servertest.FreeAddr()
	return startIn(dir, "etcd", func(addr, dir string) []string {
		client, peers := "http://"+addr, "http://"+peer
		return []string{"--name", "one", "--data-dir", dir, "--listen-client-urls", client, "--advertise-client-urls", client,
			"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--initial-cluster", "one=" + peers,
			"--log-level", "error", "--logger", "zap"}
	})
}

// startPlain runs a server that gets its address and a directory in memory.
func startPlain(binary string, args func(addr, dir string) []string) (*process, error) {
	dir, err := scratch()
	if err != nil {
		return nil, err
	}
	return startIn(dir, binary, args)
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}

func startIn(dir, binary string, args func(addr, dir string) []string) (*process, error) {
	addr := servertest.FreeAddr()
	p, err := servertest.LaunchAt(addr, exec.Command(binary, args(addr, dir)...))
	if err != nil {
		os.RemoveAll(dir)
		return nil, err
	}
	return &process{p, binary, dir}, nil
}

// scratch makes a directory, in memory if there is room: etcd takes 64 MiB at a time.
func scratch() (string, error) {
	const memory, room = "/dev/shm", 1 << 30
	var fs unix.Statfs_t
	if err := unix.Statfs(memory, &fs); err != nil || fs.Bavail*uint64(fs.Bsize) < room {
		return os.MkdirTemp("", "compare-")
	}
	return os.MkdirTemp(memory, "compare-")
}

// installed drops the subjects whose server is not there, and names them.
func installed(all []subject) (there []subject, missing []string) {
	binaries := map[string]string{setDel: "redis-server", lua: "redis-server", blpop: "redis-server", memcache: "memcached", etcdLock: "etcd"}
	for _, s := range all {
		if binary := binaries[s.id]; binary != "" {
			if _, err := exec.LookPath(binary); err != nil {
				if !slices.Contains(missing, binary) {
					missing = append(missing, binary)
				}
				continue
			}
		}
		there = append(there, s)
	}
	return there, missing
}
