package chaos

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"ticketing.example/internal/test/servertest"
)

// A node is one server, across all its restarts.
type node struct {
	servertest.Member
	dir       string // holds the log file and the disk
	binary    string
	settings  []string
	disk      diskKind
	stderr    *os.File // for the next process; nil means the log file
	corrupted bool     // the node's data is old or damaged, so it may exit by itself

	powerCuts, cutsInFill int // see Report

	mu      sync.Mutex
	process *servertest.Process // nil while the node is not running
	paused  bool
}

// newNode returns node i, counted from 1, of a run in dir.
func newNode(dir string, i int, disk diskKind) *node {
	return &node{Member: servertest.NewMember("127.0.1", dir, i), dir: dir, disk: disk}
}

func (n *node) logFile() string { return filepath.Join(n.dir, n.Name+".log") }

// start runs the node and returns when it serves.
func (n *node) start(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil || ctx.Err() != nil {
		return ctx.Err()
	}
	log, err := os.OpenFile(n.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := servertest.Command(n.binary, n.settings...)
	cmd.Stderr = cmp.Or(n.stderr, log)
	p, err := servertest.Launch(cmd)
	if err != nil {
		return fmt.Errorf("%s: %w; its log: %s", n.Name, err, n.logFile())
	}
	n.process = p
	return nil
}

// startUnlessRemoved is like start, but accepts that a node refuses to start because it has been removed.
func (n *node) startUnlessRemoved(ctx context.Context) error {
	if err := n.start(ctx); err != nil && !n.removed() {
		return err
	}
	return nil
}

// signal sends a signal to the node when it runs.
func (n *node) signal(s syscall.Signal) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process == nil {
		return
	}
	_ = n.process.Signal(s) // the process may have exited
	switch s {
	case syscall.SIGSTOP:
		n.paused = true
	case syscall.SIGCONT:
		n.paused = false
	}
}

// kill sends SIGKILL and waits for the process to exit.
func (n *node) kill() {
	if p := n.forget(); p != nil {
		p.Kill()
	}
}

func (n *node) forget() *servertest.Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.process
	n.process, n.paused = nil, false
	return p
}

// stop sends SIGTERM, and kills the node if it has not exited after timeout.
// It returns the result of Process.Wait.
func (n *node) stop(timeout time.Duration) error {
	p := n.forget()
	if p == nil {
		return nil
	}
	_ = p.Signal(syscall.SIGTERM)
	_ = p.Signal(syscall.SIGCONT)
	err := p.Wait(timeout)
	if errors.Is(err, servertest.ErrHung) {
		_ = p.Signal(syscall.SIGQUIT) // dumps the goroutines to the log
		_ = p.Wait(5 * time.Second)
		p.Kill()
	}
	return err
}

func (n *node) running() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.process != nil && n.process.Running()
}

// awaitExit waits up to timeout for the process to exit by itself, and then calls reap.
func (n *node) awaitExit(timeout time.Duration) (error, bool) {
	n.mu.Lock()
	p := n.process
	n.mu.Unlock()
	if p != nil {
		_ = p.Wait(timeout)
	}
	return n.reap()
}

// reap returns the exit error and true if the process has exited by itself, and forgets the process.
func (n *node) reap() (error, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process == nil || n.process.Running() {
		return nil, false
	}
	err := n.process.Wait(0)
	n.process, n.paused = nil, false
	return err, true
}

// removed reports whether the node's last log line says that it was removed from the cluster.
func (n *node) removed() bool {
	return n.lastLogged("was removed from the cluster")
}

// lastLogged reports whether the last line of the node's log contains text.
func (n *node) lastLogged(text string) bool {
	log, _ := os.ReadFile(n.logFile())
	log = bytes.TrimSpace(log)
	return bytes.Contains(log[bytes.LastIndexByte(log, '\n')+1:], []byte(text))
}
