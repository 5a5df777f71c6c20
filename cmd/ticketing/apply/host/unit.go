//go:build linux

package host

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"os/user"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/internal/base/files"
)

const (
	unitName     = "ticketing.service"
	queryTimeout = 30 * time.Second
)

// runCommand runs a systemd tool with a fixed locale and time zone, so that its output can be parsed.
func runCommand(ctx context.Context, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	var stderr strings.Builder
	cmd.Env, cmd.Stderr = []string{"TZ=UTC", "LC_ALL=C"}, &stderr
	out, err := cmd.Output()
	if err != nil {
		first, _, _ := strings.Cut(stderr.String(), "\n")
		return "", fmt.Errorf("%s %s: %s", name, args[0], cmp.Or(first, cmp.Or(context.Cause(ctx), err).Error()))
	}
	return string(out), nil
}

func runWithTimeout(name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	return runCommand(ctx, name, args...)
}

// systemctl runs "systemctl VERB ticketing.service".
func (h *Host) systemctl(verb string) error {
	ctx, cancel := h.waitContext("waiting for systemctl " + verb)
	defer cancel()
	_, err := runCommand(ctx, "systemctl", verb, unitName)
	return err
}

// unit has the service's properties from "systemctl show". The values of a repeated property are joined by
// newlines.
type unit map[string]string

func showUnit() (unit, error) {
	out, err := runWithTimeout("systemctl", "show", unitName, "--property=LoadState,ActiveState,SubState,UnitFileState,MainPID,InvocationID,"+
		"User,Group,Environment,EnvironmentFiles,LimitNOFILE,StateDirectory,ExecMainStartTimestamp,ExecMainStartTimestampMonotonic")
	u := unit{}
	for line := range strings.Lines(out) {
		name, value, _ := strings.Cut(line, "=")
		u[name] = strings.TrimSpace(u[name] + "\n" + value)
	}
	return u, err
}

// awaitUnit returns the unit once it is neither starting nor stopping, or after the timeout.
func (h *Host) awaitUnit() (u unit, err error) {
	h.activity.Store("waiting for the service to start or stop")
	err = pollUntil(h.Timeout, func() (done bool, err error) {
		u, err = showUnit()
		return err != nil || !u.isTransitioning(), err
	})
	return u, err
}

func (u unit) pid() int {
	pid, _ := strconv.Atoi(u["MainPID"]) // 0: none
	return pid
}

func (u unit) isActive() bool {
	return u.pid() != 0 && (u["ActiveState"] == "active" || u["ActiveState"] == "reloading")
}

// isTransitioning reports whether the service is starting or stopping. The delay before an automatic restart
// does not count.
func (u unit) isTransitioning() bool {
	return u["ActiveState"] == "deactivating" || u["ActiveState"] == "activating" && !strings.Contains(u["SubState"], "auto-restart")
}

// started returns a lower bound of the process's start time. systemctl shows whole seconds; the monotonic
// timestamp adds the fraction, unless the clock has been set since.
func (u unit) started() time.Time {
	second, _ := time.Parse("Mon 2006-01-02 15:04:05 MST", u["ExecMainStartTimestamp"]) // on error zero, so all files count as newer
	micros, _ := strconv.ParseInt(u["ExecMainStartTimestampMonotonic"], 10, 64)
	var monotonic unix.Timespec
	now := time.Now()
	if unix.ClockGettime(unix.CLOCK_MONOTONIC, &monotonic) != nil {
		return second
	}
	if exact := now.Add(time.Duration(micros*1000 - monotonic.Nano())); exact.After(second) && exact.Sub(second) <= time.Second {
		return exact
	}
	return second
}

var environmentWord = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\S+`)

func (u unit) environmentFiles() (paths []string) {
	for line := range strings.Lines(u["EnvironmentFiles"]) {
		path, _, _ := strings.Cut(line, " (ignore_errors=")
		paths = append(paths, path)
	}
	return paths
}

// environment returns what the process would get if the node's environment file had these settings.
func (u unit) environment(settings prepare.Settings) (prepare.Settings, error) {
	ofManager, err := runWithTimeout("systemctl", "show-environment")
	all := prepare.ParseSettings([]byte(ofManager))
	for _, word := range environmentWord.FindAllString(u["Environment"], -1) {
		if plain, err := strconv.Unquote(word); err == nil {
			word = plain
		}
		name, value, _ := strings.Cut(word, "=")
		all[name] = value
	}
	for _, path := range u.environmentFiles() {
		if path == inEtc(prepare.EnvFile) {
			maps.Copy(all, settings)
			continue
		}
		text, err := files.ReadOptional(path)
		if err != nil {
			return nil, err
		}
		maps.Copy(all, prepare.ParseSettings(text))
	}
	return all, err
}

// account is the user and groups that the service runs as.
type account = syscall.Credential

func (u unit) account() (a account, err error) {
	owner, err := user.Lookup(cmp.Or(u["User"], "root"))
	if err != nil {
		return a, err
	}
	gid := owner.Gid
	if u["Group"] != "" {
		group, err := user.LookupGroup(u["Group"])
		if err != nil {
			return a, err
		}
		gid = group.Gid
	}
	number := func(id string) uint32 {
		n, _ := strconv.ParseUint(id, 10, 32) // always decimal on Linux
		return uint32(n)
	}
	others, _ := owner.GroupIds() // without them, the check is only stricter
	for _, id := range others {
		a.Groups = append(a.Groups, number(id))
	}
	a.Uid, a.Gid = number(owner.Uid), number(gid)
	return a, nil
}

// exitReason returns the server's fatal error from the journal since a time. If there is none, it returns
// fallback, with the last warning.
func exitReason(since time.Time, fallback string) string {
	_, _ = runWithTimeout("journalctl", "--sync") // otherwise the last lines may be missing
	out, _ := runWithTimeout("journalctl", "--unit="+unitName, "--output=cat", "--lines=200", fmt.Sprintf("--since=@%d.%06d", since.Unix(), since.Nanosecond()/1000))
	warnings, fatal := parseLog(out)
	if len(warnings) > 0 {
		fallback += "; its last warning: " + warnings[len(warnings)-1]
	}
	return cmp.Or(fatal, fallback+"; see journalctl -u ticketing")
}

// parseLog returns the warnings in a server's output, and the error that it last exited with.
func parseLog(out string) (warnings []string, fatal string) {
	for line := range strings.Lines(out) {
		line = strings.TrimSpace(line)
		var entry map[string]any
		if text, ok := strings.CutPrefix(line, "ticketing: "); ok {
			fatal = text
		} else if strings.Contains(line, " level=WARN ") || strings.Contains(line, " level=ERROR ") {
			warnings = append(warnings, line)
		} else if json.Unmarshal([]byte(line), &entry) == nil && (entry["level"] == "WARN" || entry["level"] == "ERROR") {
			text := fmt.Sprint(entry["msg"])
			for _, key := range slices.Sorted(maps.Keys(entry)) {
				if key != "time" && key != "level" && key != "msg" {
					text += fmt.Sprintf(" (%s: %v)", key, entry[key])
				}
			}
			warnings = append(warnings, text)
		}
	}
	return warnings, fatal
}
