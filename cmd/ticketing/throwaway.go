package main

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"slices"

	"github.com/alecthomas/kong"

	"ticketing.example/internal/config/setting"
	"ticketing.example/server/node"
)

// throwawayConflicts lists the flags that contradict "serve --throwaway", a disposable server for test suites. They
// would make it reachable from other hosts, store data, or change its output. Cluster flags are refused too.
var throwawayConflicts = []string{"listen-addr", "admin-addr", "http-addr", "v3-addr", "allow-insecure", "state-dir", "history-log", "check"}

// makeThrowaway sets the defaults of --throwaway, and refuses the flags that contradict it. It halves the
// default connection limit until that fits RLIMIT_NOFILE.
func (c *serveCmd) makeThrowaway(command *kong.Context) error {
	given := map[string]bool{}
	for _, step := range command.Path {
		if f := step.Flag; f != nil {
			given[f.Name] = true
			if slices.Contains(throwawayConflicts, f.Name) || f.Tag.Get("group") == "Cluster" {
				return &setting.Error{Name: "--" + f.Name, Problem: "cannot be used with --throwaway, which runs a single node on free loopback ports and stores nothing"}
			}
		}
	}
	const freePort = "127.0.0.1:0"
	c.ListenAddr = freePort
	c.AdminAddr = freePort
	c.HTTPAddr = freePort
	c.V3Addr = freePort
	for name, set := range map[string]func(){
		"drain-timeout": func() { c.DrainTimeout = 0 },
		"log-level":     func() { c.LogLevel = "error" },
		"loops":         func() { c.Loops = 1 }, // a test suite may run one server per CPU
	} {
		if !given[name] {
			set()
		}
	}
	for !given["max-connections"] && c.MaxConnections > 1 && node.EnsureFileLimit(int(c.MaxConnections), int(c.Loops), node.GatewayFiles) != nil {
		c.MaxConnections /= 2
	}
	return nil
}

// runThrowaway prints the addresses as JSON, and serves until stdin closes.
func runThrowaway(ctx context.Context, p *process, cfg *node.Config) error {
	// These systemd variables belong to the service that runs the tests, if there is one.
	for _, name := range []string{"NOTIFY_SOCKET", "WATCHDOG_USEC"} {
		os.Unsetenv(name)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	cfg.Stdout = io.Discard
	cfg.Serving = func(addrs node.Addresses) {
		_ = json.NewEncoder(p.stdout).Encode(addrs) // a caller that has exited has closed stdin too
		go func() {
			defer stop()
			awaitEOF(p.stdin, cfg.Logger)
		}()
	}
	return node.Run(ctx, *cfg)
}

func awaitEOF(stdin io.Reader, log *slog.Logger) {
	if link, _ := os.Readlink("/proc/self/fd/0"); link == os.DevNull {
		log.Error("--throwaway exits at once, because standard input is " + os.DevNull + ": start it with a pipe, and keep that open")
	}
	if _, err := io.Copy(io.Discard, stdin); err != nil {
		log.Error("--throwaway exits, because standard input cannot be read", "error", err)
	}
}
