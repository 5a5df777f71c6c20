package main

import (
	"cmp"
	"net"
	"path/filepath"
	"strconv"
	"strings"

	"ticketing.example/internal/config/setting"
	"ticketing.example/loop/socket"
	"ticketing.example/server/node"
)

// noStateDir means the same as an empty STATE_DIR, which some environments cannot pass, such as a service container of
// GitHub Actions.
const noStateDir = "/dev/null"

// addStateDir tells cfg where a single node keeps its locks: in STATE_DIR, or else in the default directory.
func (c *serveCmd) addStateDir(cfg *node.Config, environ []string) error {
	cfg.RuntimeDir = runtimeDir(environ)
	_, cfg.InSystemd = lookupEnv(environ, "INVOCATION_ID")
	_, text, _ := net.SplitHostPort(string(c.ListenAddr))
	port, _ := strconv.Atoi(text) // the setting is validated, and --throwaway has port 0
	if c.StateDir.Given || port == 0 || socket.Portable {
		return nil
	}
	base := stateHome(environ)
	dir := filepath.Join(base, "ticketing", strconv.Itoa(port))
	if cfg.Cluster != nil {
		// A member stores nothing there, but must not grant the keys of a single node that it replaces.
		if base != "" {
			cfg.Cluster.StateDir = dir
		}
		return nil
	}
	if base == "" {
		return &setting.Error{Name: "STATE_DIR (--state-dir)", Problem: "is missing, and has no default, because neither XDG_STATE_HOME nor HOME " +
			"is an absolute path: " + node.StateDirAdvice}
	}
	cfg.State, cfg.StateIsDefault = dir, true
	return nil
}

// runtimeDir returns the directory for a single node's page of holds.
func runtimeDir(environ []string) string {
	return cmp.Or(firstDirectory(environ, "RUNTIME_DIRECTORY"), "/dev/shm")
}

// stateHome returns the directory for the state of this service or user, or "". A relative path is ignored, as the XDG
// specification asks: a start in another directory would forget the locks.
func stateHome(environ []string) string {
	if dir := firstDirectory(environ, "STATE_DIRECTORY"); dir != "" {
		return dir
	}
	if dir, _ := lookupEnv(environ, "XDG_STATE_HOME"); filepath.IsAbs(dir) {
		return dir
	}
	if home, _ := lookupEnv(environ, "HOME"); filepath.IsAbs(home) {
		return filepath.Join(home, ".local", "state")
	}
	return ""
}

// firstDirectory returns the first path in one of systemd's lists of directories, or "".
func firstDirectory(environ []string, variable string) string {
	list, _ := lookupEnv(environ, variable)
	first, _, _ := strings.Cut(list, ":")
	if !filepath.IsAbs(first) {
		return ""
	}
	return first
}
