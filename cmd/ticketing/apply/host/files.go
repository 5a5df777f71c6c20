//go:build linux

package host

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/internal/base/files"
)

// This file installs a bundle, the configuration files that "cluster prepare" generated for this node, in
// /etc/ticketing. The agent (Host) is the part of "cluster apply" that runs on the node.

// Root owns all installed files, and only the service's group may read them.
const (
	dirMode    = 0o750
	fileMode   = 0o640
	recordMode = 0o600
)

// record is the agent's state between runs, stored in /etc/ticketing/installed.json. Only root can read it,
// and its digests and token never leave the node.
type record struct {
	Revision     plan.Revision `json:"revision"`
	Bootstrapped bool          `json:"bootstrapped"` // the cluster is known to exist
	Files        []string      `json:"files"`        // the files that the agent has installed, and may therefore remove
	Loaded       loadedFiles   `json:"loaded"`

	// Fallback has the settings that the member last ran with, in case a restart fails. It is saved before the
	// restart, and cleared once that succeeds.
	Fallback prepare.Settings `json:"fallback,omitempty"`
}

// loadedFiles describes the files that one server process read at its start.
type loadedFiles struct {
	Invocation string            `json:"invocation"`  // systemd's InvocationID of the process
	Files      map[string]string `json:"files"`       // digests by setting; a missing one is unknown
	AdminToken []byte            `json:"admin_token"` // the process still expects this token after the file is replaced
}

func inEtc(name string) string { return filepath.Join(prepare.Etc, name) }

// inBundle maps a path in /etc/ticketing to the name of a file in the bundle, if there is one.
func (h *Host) inBundle(path string) (name string, ok bool) {
	name, inside := strings.CutPrefix(filepath.Clean(path), prepare.Etc+"/")
	_, ok = h.bundle.Files[name]
	return name, inside && ok
}

func installedSettings() (prepare.Settings, error) {
	text, err := files.ReadOptional(inEtc(prepare.EnvFile))
	return prepare.ParseSettings(text), err
}

func readRecord() (r record, err error) {
	data, err := os.ReadFile(inEtc(prepare.InstalledFile))
	if errors.Is(err, os.ErrNotExist) {
		return r, nil
	}
	if err == nil && (json.Unmarshal(data, &r) != nil || slices.ContainsFunc(r.Files, func(name string) bool { return !filepath.IsLocal(name) })) {
		err = fmt.Errorf("%s is damaged: delete it, if you are sure that your directory is the latest", inEtc(prepare.InstalledFile))
	}
	return r, err
}

func (h *Host) saveRecord() error {
	data, err := json.MarshalIndent(h.record, "", "  ")
	if err != nil {
		return err
	}
	return h.writeFiles(prepare.Etc, map[string][]byte{prepare.InstalledFile: append(data, '\n')})
}

// recordObservation saves an observation in the record, unless this is a dry run or nothing was ever
// installed.
func (h *Host) recordObservation(obs *observation, bootstrapped bool) error {
	if h.DryRun || h.record.Revision.Number == 0 {
		return nil
	}
	h.record.Bootstrapped = h.record.Bootstrapped || bootstrapped || obs.HasData
	if obs.Ready {
		h.record.Fallback = nil
	}
	if obs.Running {
		h.record.Loaded = obs.loaded
	}
	return h.saveRecord()
}

func modeOf(name string) os.FileMode {
	if name == prepare.InstalledFile {
		return recordMode
	}
	return fileMode
}

func (h *Host) hasMode(path string, mode os.FileMode) bool {
	info, err := os.Lstat(path)
	if err != nil {
		return false
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	return ok && info.Mode() == mode && owner.Uid == 0 && owner.Gid == h.account.Gid
}

func (h *Host) isInstalled(dir, name string, want []byte) bool {
	path := filepath.Join(dir, name)
	if !h.hasMode(path, modeOf(name)) {
		return false
	}
	data, err := os.ReadFile(path)
	return err == nil && bytes.Equal(data, want)
}

func (h *Host) changedFiles() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(h.bundle.Files)) {
		if !h.isInstalled(prepare.Etc, name, h.bundle.Files[name]) {
			names = append(names, name)
		}
	}
	return names
}

// installAll writes the bundle's files to /etc/ticketing.
func (h *Host) installAll(obs *observation) error {
	if err := h.recordInstall(obs); err != nil {
		return err
	}
	return h.writeFiles(prepare.Etc, h.bundle.Files)
}

// installKeepingSettings is like installAll, but the environment file keeps its settings, so that a crash does not
// activate new ones that no restart has tried.
func (h *Host) installKeepingSettings(obs *observation) error {
	if err := h.recordInstall(obs); err != nil {
		return err
	}
	contents := maps.Clone(h.bundle.Files)
	text, err := os.ReadFile(inEtc(prepare.EnvFile))
	switch {
	case err == nil:
		contents[prepare.EnvFile] = h.withWantedJoin(text)
	case errors.Is(err, os.ErrNotExist):
		delete(contents, prepare.EnvFile)
	default:
		return err
	}
	return h.writeFiles(prepare.Etc, contents)
}

// recordInstall saves the record of the files that are about to be written.
func (h *Host) recordInstall(obs *observation) error {
	m, r := &h.bundle.Manifest, &h.record
	r.Revision = plan.Revision{Number: len(m.Revisions), ID: m.Revisions[len(m.Revisions)-1]}
	r.Bootstrapped = r.Bootstrapped || m.Bootstrapped || obs.HasData
	r.Files = slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(r.Files, maps.Keys(h.bundle.Files)))))
	if obs.Running {
		r.Loaded = obs.loaded
	}
	return h.saveRecord()
}

// withWantedJoin adds CLUSTER_JOIN, which forbids bootstrapping a cluster, to the installed environment file's
// text, unless the wanted settings bootstrap one.
func (h *Host) withWantedJoin(text []byte) []byte {
	if h.wanted.Bootstraps() {
		return text
	}
	return prepare.WithJoin(text)
}

// prune removes installed files that the bundle no longer has. Call it only when neither the running process
// nor the environment file refers to them.
func (h *Host) prune() error {
	for _, name := range h.record.Files {
		if _, wanted := h.bundle.Files[name]; wanted {
			continue
		}
		if err := os.Remove(inEtc(name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		for dir := filepath.Dir(name); dir != "." && syscall.Rmdir(inEtc(dir)) == nil; { // remove empty parents
			dir = filepath.Dir(dir)
		}
	}
	h.record.Files = slices.Sorted(maps.Keys(h.bundle.Files))
	return h.saveRecord()
}

// writeFiles replaces the files that differ in content, owner or mode. It writes all before it renames any,
// so that a full disk cannot leave a key that does not match its certificate.
func (h *Host) writeFiles(dir string, contents map[string][]byte) error {
	temporary := map[string]string{} // keyed by final path
	for name, data := range contents {
		if err := h.makeDirs(dir, filepath.Dir(name)); err != nil {
			return err
		}
		if h.isInstalled(dir, name, data) {
			continue
		}
		path := filepath.Join(dir, name)
		temporary[path] = filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".new")
		defer os.Remove(temporary[path])
		if err := h.create(temporary[path], data, modeOf(name)); err != nil {
			return err
		}
	}
	for path, written := range temporary {
		if err := os.Rename(written, path); err != nil {
			return err
		}
	}
	parents := map[string]bool{}
	for name := range contents { // also unchanged ones, since an earlier run may have failed to sync their names
		parents[filepath.Dir(filepath.Join(dir, name))] = true
	}
	return files.Server.Sync(slices.Collect(maps.Keys(parents))...)
}

// makeDirs creates root/below. It restricts each directory's permissions before it descends, because other
// users may have had write access.
func (h *Host) makeDirs(root, below string) error {
	path := root
	if below != "." {
		if err := h.makeDirs(root, filepath.Dir(below)); err != nil {
			return err
		}
		path = filepath.Join(root, below)
		if info, err := os.Lstat(path); err == nil && !info.IsDir() {
			return fmt.Errorf("%s must be a directory, and no link", path)
		}
	}
	if h.hasMode(path, os.ModeDir|dirMode) {
		return nil
	}
	if err := files.Server.MakeDirs(path, dirMode); err != nil {
		return err
	}
	return errors.Join(os.Chown(path, 0, int(h.account.Gid)), os.Chmod(path, dirMode))
}

func (h *Host) create(path string, data []byte, mode os.FileMode) error {
	_ = os.Remove(path) // left by a run that was killed
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, recordMode)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Chown(0, int(h.account.Gid)), f.Chmod(mode), f.Sync(), f.Close())
}
