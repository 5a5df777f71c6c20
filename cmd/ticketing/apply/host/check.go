//go:build linux

package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/internal/base/sys"
)

// This file validates a bundle, the configuration files that "cluster prepare" generated for this node, before
// anything is installed.

// stagingDir holds a copy of the new files during the check. It is in memory, and lockFile protects it.
const stagingDir = "/run/ticketing-install"

// noDataDir cannot exist. Unlike a path in stagingDir, it causes no warning of data in memory.
const noDataDir = "/proc/.no-data"

// loadBundle stores the node's new files in h, after verifying the systemd unit. It first waits for a start
// or stop of the service to finish.
func (h *Host) loadBundle(bundle *prepare.Bundle) error {
	if err := bundle.Validate(); err != nil {
		return err
	}
	u, err := h.awaitUnit()
	switch {
	case err != nil:
		return err
	case u["LoadState"] != "loaded":
		return fmt.Errorf("%s is %s: install the package, or unmask it", unitName, u["LoadState"])
	case !slices.Contains(u.environmentFiles(), inEtc(prepare.EnvFile)):
		return fmt.Errorf("%s must have EnvironmentFile=%s", unitName, inEtc(prepare.EnvFile))
	}
	if h.account, err = u.account(); err != nil {
		return fmt.Errorf("the user of %s: %w", unitName, err)
	}
	if h.record, err = readRecord(); err != nil {
		return err
	}
	h.bundle, h.wanted = bundle, bundle.Settings()
	return nil
}

// check validates the new files without installing them: it runs "serve --check" on a copy, as the service's
// user.
func (h *Host) check() (warnings []string, err error) {
	obs, err := h.observe()
	if err != nil {
		return nil, err
	}
	switch other := obs.process["CLUSTER_NODE_ID"]; {
	case obs.runsSingleServer() && !h.NoStart:
		return nil, errors.New("a single server runs here: stop it first, and import its locks if it has any; see docs/operating/import.md")
	case other != "" && !obs.Running: // the process has another node name than the bundle
		return nil, fmt.Errorf("node %s runs here: only if it is to be given up, stop it, and move the contents of its data directory away", other)
	case adminAddr(obs.target) == "" && !h.NoStart:
		return nil, errors.New("ADMIN_ADDR must have a fixed port, on loopback if you like: reloads and readiness are checked there")
	}
	for _, name := range slices.Sorted(maps.Keys(h.wanted)) {
		if obs.target[name] != h.wanted[name] {
			return nil, fmt.Errorf("a drop-in of %s overrides %s: remove it there", unitName, name)
		}
	}
	if err := os.RemoveAll(stagingDir); err != nil {
		return nil, err
	}
	defer os.RemoveAll(stagingDir)
	if err := h.writeFiles(stagingDir, h.bundle.Files); err != nil {
		return nil, err
	}
	settings := maps.Clone(obs.target)
	for variable, value := range settings {
		if name, ok := h.inBundle(value); ok {
			settings[variable] = stagingDir + "/" + name
		}
	}
	if !obs.HasData || obs.OtherCA { // the node is new, or trusts no CA of the bundle
		h.queryPeers(settings, obs.MemberID)
	}
	settings["LOG_FORMAT"], settings["LOG_LEVEL"] = "json", "warn"
	// With NoStart, the data directory may still have a single server's state, which is imported later.
	if h.NoStart || h.isFreshVolume(obs.unit, settings["CLUSTER_DATA_DIR"]) {
		settings["CLUSTER_DATA_DIR"], settings["STATE_DIR"] = noDataDir, ""
	}
	return h.runCheck(obs.unit, settings)
}

// isFreshVolume reports whether dir is the unit's StateDirectory, is empty, and still belongs to another user. The
// service's user cannot check it, but systemd gives it to that user at the start.
func (h *Host) isFreshVolume(u unit, dir string) bool {
	if filepath.Clean(dir) != filepath.Join("/var/lib", u["StateDirectory"]) {
		return false
	}
	info, statErr := os.Stat(dir)
	entries, readErr := os.ReadDir(dir)
	if statErr != nil || readErr != nil {
		return false
	}
	owner, _ := sys.Owner(info)
	hasFiles := slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() != "lost+found" })
	return owner != int(h.account.Uid) && !hasFiles
}

func (h *Host) runCheck(u unit, settings prepare.Settings) (warnings []string, err error) {
	if files, err := strconv.ParseUint(u["LimitNOFILE"], 10, 64); err == nil {
		// The check inherits this limit, and reports one that is too low. exec.Cmd cannot set it for the child alone.
		_ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: files, Max: files})
	}
	ctx, cancel := h.waitContext("checking the files")
	defer cancel()
	cmd := exec.CommandContext(ctx, "/proc/self/exe", "serve", "--check")
	cmd.Args[0] = "ticketing"
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &h.account}
	for name, value := range settings {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	out, err := cmd.CombinedOutput()
	warnings, fatal := parseLog(strings.ReplaceAll(string(out), stagingDir, prepare.Etc))
	if err != nil {
		return warnings, errors.New(cmp.Or(fatal, "serve --check: "+cmp.Or(context.Cause(ctx), err).Error()))
	}
	return warnings, nil
}
