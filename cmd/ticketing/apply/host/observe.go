//go:build linux

package host

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"

	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/internal/base/files"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/keyfiles"
	"ticketing.example/internal/config/setting"
	"ticketing.example/internal/statedir"
)

var (
	// startupFiles are the settings whose files the server reads only at its start, not on a reload.
	startupFiles = []string{"ADMIN_TOKEN_FILE", "ADMIN_READ_TOKEN_FILE", "CLUSTER_TLS_CA_FILE"}
	// accessSettings are the settings that control authentication and authorization.
	accessSettings = append([]string{"AUTH_SECRET", "AUTH_SECRET_FILE", "ACCESS_FILE", "TLS_CLIENT_CA_FILE"}, startupFiles...)
)

// observation is the state of this host's node at one moment, compared with the bundle of wanted files.
type observation struct {
	plan.Report
	unit    unit
	process prepare.Settings // the running server's environment; nil if none runs
	target  prepare.Settings // the environment that the server would get from the bundle
	loaded  loadedFiles      // startupFiles as the running server read them

	installed      prepare.Settings // the environment file as it is now
	settingsDiffer bool             // between process and target
}

// observe fills in an observation; plan.Report explains most fields.
func (h *Host) observe() (*observation, error) {
	u, err := showUnit()
	if err != nil {
		return nil, err
	}
	obs := &observation{unit: u}
	if obs.target, err = u.environment(h.wanted); err != nil {
		return nil, err
	}
	if obs.process, err = environmentOf(u); err != nil {
		return nil, err
	}
	if obs.installed, err = installedSettings(); err != nil {
		return nil, err
	}
	if obs.OtherCA, err = h.hasOtherCA(obs.installed); err != nil {
		return nil, err
	}
	if obs.MemberID, obs.HasData, err = inspectDataDir(h.wanted["CLUSTER_DATA_DIR"]); err != nil {
		return nil, err
	}
	obs.Revision, obs.Changed = h.record.Revision, h.changedFiles()
	obs.Bootstrapped, obs.Answers = h.record.Bootstrapped, h.answers
	obs.SingleServer = obs.runsSingleServer() || obs.hasStateToImport()
	obs.Joins = !obs.installed.Bootstraps()
	obs.Running = obs.process["CLUSTER_NODE_ID"] == h.wanted["CLUSTER_NODE_ID"]
	if obs.Running {
		obs.loaded = h.loadedBy(obs)
		obs.Ready, obs.Status = newAdminClient(obs).status()
		h.findOutdated(obs)
	} else if obs.process != nil {
		obs.OtherNode = obs.process["CLUSTER_NODE_ID"]
	} else if installed := obs.installed["CLUSTER_NODE_ID"]; obs.HasData && installed != h.wanted["CLUSTER_NODE_ID"] {
		obs.OtherNode = installed
	}
	return obs, nil
}

func (obs *observation) runsSingleServer() bool {
	return obs.process != nil && obs.process["CLUSTER_NODE_ID"] == ""
}

func (obs *observation) hasStateToImport() bool {
	for _, dir := range []string{obs.target["CLUSTER_DATA_DIR"], obs.target["STATE_DIR"]} {
		if dir == "" {
			continue
		}
		used, imported, _ := statedir.Used(dir) // Host.check reports an error
		if used && !imported {
			return true
		}
	}
	return false
}

// environmentOf returns the environment of the unit's process, or nil if none runs.
func environmentOf(u unit) (prepare.Settings, error) {
	if !u.isActive() {
		return nil, nil
	}
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", u.pid()))
	if err != nil && !hasExited(u.pid(), err) {
		return nil, err
	}
	if len(data) == 0 { // the process has just exited
		return nil, nil
	}
	all := prepare.Settings{}
	for entry := range strings.SplitSeq(strings.TrimSuffix(string(data), "\x00"), "\x00") {
		name, value, _ := strings.Cut(entry, "=")
		all[name] = value
	}
	return all, nil
}

// hasExited reports whether a process's exit explains why a read of its environment has failed.
func hasExited(pid int, err error) bool {
	if os.IsPermission(err) {
		return isZombie(pid)
	}
	return errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH)
}

func isZombie(pid int) bool {
	arguments, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return len(arguments) == 0
}

// isSetting reports whether a variable configures the server or the Go runtime, unlike those that systemd
// adds.
func (h *Host) isSetting(name string) bool {
	return slices.Contains(h.variables, name) || strings.HasPrefix(name, "GO")
}

// findOutdated lists in obs.Outdated the settings and files that only a restart would change. It lists no
// values, which may be secret.
func (h *Host) findOutdated(obs *observation) {
	both := maps.Clone(obs.process)
	maps.Copy(both, obs.target)
	for _, name := range slices.Sorted(maps.Keys(both)) {
		running, isSet := obs.process[name]
		wanted, isWanted := obs.target[name]
		switch {
		case !h.isSetting(name), name == plan.Join && obs.HasData: // a node with data ignores CLUSTER_JOIN
			continue
		case running != wanted || isSet != isWanted:
			obs.Outdated, obs.settingsDiffer = append(obs.Outdated, name), true
		case slices.Contains(startupFiles, name) && obs.loaded.Files[name] != digest(h.wantedFile(wanted)):
			obs.Outdated = append(obs.Outdated, filepath.Base(wanted))
		default:
			continue
		}
		obs.OldSecrets = obs.OldSecrets || isSet && slices.Contains(accessSettings, name)
	}
	if h.record.Fallback != nil && !obs.Ready && obs.Outdated == nil { // Fallback is set until a restart has succeeded
		obs.Outdated = []string{"an interrupted restart"}
	}
}

// loadedBy returns what the process read at its start. If h.record does not say, it trusts only files whose
// ctime is before the start, because tar and cp can backdate a file's mtime but not its ctime.
func (h *Host) loadedBy(obs *observation) loadedFiles {
	if h.record.Loaded.Invocation == obs.unit["InvocationID"] {
		return h.record.Loaded
	}
	l := loadedNow(obs)
	maps.DeleteFunc(l.Files, func(name, _ string) bool { return !isOlder(obs.process[name], obs.unit.started()) })
	return l
}

// loadedNow reads the startup files as they are now, which is right for a process that has just started.
func loadedNow(obs *observation) loadedFiles {
	l := loadedFiles{Invocation: obs.unit["InvocationID"], Files: map[string]string{}, AdminToken: readToken(obs.process["ADMIN_TOKEN_FILE"])}
	for _, name := range startupFiles {
		if data, err := os.ReadFile(obs.process[name]); err == nil {
			l.Files[name] = digest(data)
		}
	}
	return l
}

func isOlder(path string, than time.Time) bool {
	var file, link syscall.Stat_t
	return syscall.Stat(path, &file) == nil && syscall.Lstat(path, &link) == nil &&
		time.Unix(file.Ctim.Unix()).Before(than) && time.Unix(link.Ctim.Unix()).Before(than)
}

func readToken(path string) []byte {
	token, _ := credentials.AdminToken(setting.Text{Given: path != "", Value: path}) // the server reports a missing file
	return token
}

func digest(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

// wantedFile returns the content that path will have once the bundle is installed.
func (h *Host) wantedFile(path string) []byte {
	if name, ok := h.inBundle(path); ok {
		return h.bundle.Files[name]
	}
	data, _ := os.ReadFile(path) // Host.check reports a missing file
	return data
}

// hasOtherCA reports whether the installed and the wanted peer CA files have no certificate in common. An
// overlap is enough, because a CA is rotated through a file with both the old and the new one.
func (h *Host) hasOtherCA(settings prepare.Settings) (bool, error) {
	path := h.wanted["CLUSTER_TLS_CA_FILE"]
	installed, err := files.ReadOptional(cmp.Or(settings["CLUSTER_TLS_CA_FILE"], path)) // a new host has none
	own, others := keyfiles.Certificates(installed), keyfiles.Certificates(h.wantedFile(path))
	isWanted := func(ca *x509.Certificate) bool { return slices.ContainsFunc(others, ca.Equal) }
	return own != nil && !slices.ContainsFunc(own, isWanted), err
}

// inspectDataDir returns the member ID in a data directory, and whether it has the data of a cluster. Every
// member has a snapshot, since a cluster begins with one; a node that waits for its cluster has only a WAL.
func inspectDataDir(dir string) (id string, hasData bool, err error) {
	snapshots, err := files.List(filepath.Join(dir, "snap"), ".snap")
	if err != nil {
		return "", false, err
	}
	logs, err := files.List(filepath.Join(dir, "wal"), ".wal")
	if err != nil {
		return "", false, err
	}
	for _, name := range logs { // try each segment, because a running node may delete or create one meanwhile
		id, err = readMemberID(filepath.Join(dir, "wal", name))
		if id != "" || err != nil {
			break
		}
	}
	return id, len(snapshots) > 0, err
}

// readMemberID reads the ID from a WAL segment's metadata record, which follows the initial checksum record.
// It is empty if the segment is gone or damaged, which Host.check reports. It repeats the format of Identity in
// cluster/internal/storage, which this package cannot import.
func readMemberID(path string) (string, error) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer f.Close()
	var identity struct {
		ID uint64 `json:"id,string"`
	}
	var record walpb.Record
	decoder := wal.NewDecoderAdvanced(true, fileutil.NewFileReader(f)) // tolerate checksum errors: the CRC continues from the previous segment
	for range 2 {
		err := decoder.Decode(&record)
		if _, failedCall := errors.AsType[*os.PathError](err); failedCall { // a damaged record fails the test below
			return "", err
		}
	}
	if record.GetType() != wal.MetadataType || json.Unmarshal(record.Data, &identity) != nil {
		return "", nil
	}
	return fmt.Sprintf("%016x", identity.ID), nil
}
