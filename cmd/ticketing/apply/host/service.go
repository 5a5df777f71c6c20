//go:build linux

package host

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"syscall"
	"time"

	"ticketing.example/cmd/ticketing/apply/plan"
	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/internal/api"
)

// This file reloads, starts and restarts the systemd service. obs is the node's state just before the step, and
// h.wanted has the new settings. h.record.Fallback has those to roll back to, until a restart succeeds.

// reload installs the files, and has a running node load them even if none has changed. If the files are
// installed but the reload fails or is not confirmed, reloadError says why.
func (h *Host) reload(obs *observation) (reloadError string, err error) {
	if obs.Running && !obs.settingsDiffer {
		err = h.installAll(obs)
	} else {
		err = h.installKeepingSettings(obs) // changed settings wait for a restart
	}
	if err != nil {
		return "", err
	}
	if !obs.Running { // a process that is just starting may have read the old files, so wait for it
		u, err := h.awaitUnit()
		if err != nil {
			return "", err
		}
		if u.isTransitioning() {
			return "the reload is not confirmed: the service is still " + u["ActiveState"], nil
		}
		if obs, err = h.observe(); err != nil || !obs.Running {
			return "", err
		}
	}
	h.activity.Store("waiting for the reload")
	if err := newAdminClient(obs).post("/reload", api.Reload{PID: obs.unit.pid()}); err != nil {
		reloadError = err.Error()
		if !strings.HasPrefix(reloadError, api.ReloadFailed) {
			reloadError = "the reload is not confirmed: " + reloadError
			_, _ = runWithTimeout("systemctl", "kill", "--kill-who=main", fmt.Sprintf("--signal=%d", syscall.SIGHUP), unitName) // an unconfirmed reload is better than none
		}
	}
	// Remove obsolete files unless the process or a rollback may need them.
	if reloadError == "" && !obs.settingsDiffer && h.record.Fallback == nil {
		if err := h.prune(); err != nil {
			return "", err
		}
	}
	return reloadError, h.enable(obs.unit)
}

func (h *Host) enable(u unit) error {
	if u["UnitFileState"] == "enabled" {
		return nil
	}
	h.enabled = true
	return h.systemctl("enable")
}

// restart starts or restarts the node with the wanted settings. If that fails, there are two ways back:
//
//   - A member that was running starts again with record.Fallback, the settings of its last process. They may be from an
//     earlier run whose restart did not finish.
//   - Any other node stays stopped. It gets its earlier environment file back if that was this node's, unless it was to
//     start without data.
func (h *Host) restart(obs *observation, step plan.Step) error {
	if step.Action == plan.Start && obs.Running && obs.Outdated == nil { // systemd has already started it
		reloadError, err := h.reload(obs)
		if reloadError != "" {
			return errors.New(reloadError)
		}
		return err
	}
	installedBefore := obs.installed
	if step.Action == plan.Start && !obs.HasData { // old settings without CLUSTER_JOIN would bootstrap a second cluster
		installedBefore, h.record.Fallback = nil, nil
	}
	if step.Action == plan.Restart && obs.Running && h.record.Fallback == nil {
		fallback, err := h.processSettings(obs)
		if err != nil {
			return err
		}
		h.record.Fallback = fallback
	}
	if err := h.installAll(obs); err != nil {
		return err
	}
	cause := h.launch(step.AwaitReady)
	switch {
	case cause == nil:
		h.record.Fallback = nil
		return errors.Join(h.prune(), h.enable(obs.unit))
	case h.record.Fallback != nil:
		return h.fallBack(cause, step.AwaitReady)
	case installedBefore["CLUSTER_NODE_ID"] == h.wanted["CLUSTER_NODE_ID"]: // the old settings are this node's
		return errors.Join(h.stopAfterFailure(cause), h.restore(installedBefore))
	}
	return h.stopAfterFailure(cause)
}

// processSettings returns the running process's settings, except AUTH_SECRET and those that the unit supplies.
// The environment file cannot be used instead, because it may have changed since the start.
func (h *Host) processSettings(obs *observation) (prepare.Settings, error) {
	ofUnit, err := obs.unit.environment(nil)
	own := maps.Clone(obs.process)
	maps.DeleteFunc(own, func(name, value string) bool {
		given, isSet := ofUnit[name]
		return !h.isSetting(name) || isSet && given == value || name == "AUTH_SECRET"
	})
	return own, err
}

// launch restarts the service, and optionally waits until it is ready. An exit counts as a failure, even
// though systemd starts the process again.
func (h *Host) launch(awaitReady bool) error {
	h.lastStart = time.Now()
	if err := h.systemctl("restart"); err != nil {
		return errors.New(exitReason(h.lastStart, err.Error()))
	}
	invocation := "" // systemd's ID of the process; it changes if the process has exited
	return pollUntil(h.Timeout, func() (done bool, err error) {
		obs, err := h.observe()
		switch {
		case err != nil:
			return false, err
		case !obs.Running || invocation != "" && invocation != obs.unit["InvocationID"]:
			return true, errors.New(exitReason(h.lastStart, "it has exited"))
		}
		invocation, h.record.Loaded = obs.unit["InvocationID"], loadedNow(obs)
		if obs.Ready || !awaitReady {
			return true, nil
		}
		why := "its admin port does not answer"
		if obs.Status != nil {
			why = obs.Status.NotReady
		}
		h.activity.Store("waiting until it is ready: " + why)
		return false, fmt.Errorf("not ready after %v: %s", h.Timeout, why)
	})
}

// fallBack starts a member with its previous settings. It always returns an error.
func (h *Host) fallBack(cause error, awaitReady bool) error {
	err := h.restore(h.record.Fallback)
	if err == nil {
		err = h.launch(awaitReady)
	}
	if err != nil {
		return fmt.Errorf("the restart failed: %w; with the previous settings it failed too: %w", cause, err)
	}
	h.record.Fallback = nil
	return fmt.Errorf("the restart failed, so it runs with the previous settings: %w", cause)
}

// stopAfterFailure stops the service, so that systemd does not retry, and disables it if this run has enabled
// it.
func (h *Host) stopAfterFailure(cause error) error {
	err := h.systemctl("stop")
	if err == nil && h.enabled {
		err = h.systemctl("disable")
	}
	if err != nil {
		return fmt.Errorf("the start failed: %w; %w", cause, err)
	}
	return fmt.Errorf("the start failed, and it stays stopped: %w", cause)
}

// restore writes earlier settings. It restores no other file, so removed secrets stay removed.
func (h *Host) restore(previous prepare.Settings) error {
	text := "# The previous settings, put back after a failed start.\n" + withoutOldAccess(previous, h.wanted).Lines()
	return h.writeFiles(prepare.Etc, map[string][]byte{prepare.EnvFile: h.withWantedJoin([]byte(text))})
}

// withoutOldAccess returns previous with its access settings replaced by the wanted ones, so that a rollback
// does not bring back revoked secrets or rules. Of those that previous lacks, it adds only AUTH_SECRET_FILE:
// Fallback never has AUTH_SECRET, so a node that ran with that setting would otherwise require no secret.
func withoutOldAccess(previous, wanted prepare.Settings) prepare.Settings {
	s := maps.Clone(previous)
	for _, name := range accessSettings {
		value, isWanted := wanted[name]
		switch _, was := previous[name]; {
		case isWanted && (was || name == "AUTH_SECRET_FILE"):
			s[name] = value
		case name != "TLS_CLIENT_CA_FILE": // dropping this one would stop requiring client certificates
			delete(s, name)
		}
	}
	return s
}
