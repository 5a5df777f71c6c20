package node

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"ticketing.example/cluster"
	"ticketing.example/internal/base/files"
	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/config/setting"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/statedir"
)

// StateDirAdvice says how to do without the default directory.
const StateDirAdvice = "set STATE_DIR to a directory for the locks, or to /dev/null to forget them at each stop"

// maxExactToken is the greatest token up to which a double has every integer.
const maxExactToken = 1 << 53

// CheckStorage returns the error that a start would get from the node's directory. It changes nothing.
func (c *Config) CheckStorage() error {
	err := c.refuseStart()
	switch {
	case err != nil:
	case c.Cluster != nil:
		err = cluster.CheckData(c.Cluster)
	case c.State != "":
		err = statedir.Check(c.State)
	}
	return c.explainAccess(err)
}

// directory returns the setting that names the node's directory, and its value.
func (c *Config) directory() (name, dir string) {
	if c.Cluster != nil {
		return "CLUSTER_DATA_DIR", c.Cluster.Dir
	}
	return "STATE_DIR", c.State
}

// refuseStart refuses a directory or a clock that would give wrong results. It must precede each write to the directory.
func (c *Config) refuseStart() error {
	if err := c.refuseDirectory(); err != nil {
		return err
	}
	return c.refuseUnsetClock(time.Now())
}

// refuseUnsetClock refuses a single node whose first token would come from a clock that is not set.
func (c *Config) refuseUnsetClock(now time.Time) error {
	clockErr := replica.CheckClock(now)
	if clockErr == nil || c.Cluster != nil || c.Server.FirstToken != 0 {
		return nil
	}
	if c.State != "" {
		stored, err := statedir.LastToken(c.State)
		if err != nil || stored != 0 { // opening the directory reports that error
			return nil
		}
	}
	return clockErr
}

// refuseDirectory refuses a directory that works, but would give wrong results.
func (c *Config) refuseDirectory() error {
	_, dir := c.directory()
	if dir == "" {
		return nil
	}
	defer inflight.Begin(dir, "the node cannot start before its directory responds")()
	if err := c.refuseVolatile(); err != nil {
		return err
	}
	return c.refuseHighTokens()
}

// refuseVolatile refuses a new directory that a reboot or a new container would lose. If it already has state, a
// refusal would only stop a running service.
func (c *Config) refuseVolatile() error {
	volatility := c.volatility()
	if volatility == "" || c.Cluster != nil && c.Cluster.AllowInsecure {
		return nil
	}
	name, dir := c.directory()
	stored, cure := "state", "mount a volume there, or use another directory; or set STATE_DIR=/dev/null to store nothing"
	if c.Cluster != nil {
		stored, cure = "wal", "mount a volume there, or use another directory; only for tests, set ALLOW_INSECURE=true"
	}
	hasState, err := files.Exists(filepath.Join(dir, stored))
	if hasState || err != nil { // opening the directory reports that error
		return nil
	}
	return setting.Refuse(name, dir, "it "+volatility.Predicate()+", so this node could forget its locks, and grant held keys again: "+cure)
}

// refuseHighTokens keeps a stored counter of 19 digits in the default directory from overriding a FIRST_TOKEN that was
// chosen for a fence of doubles.
func (c *Config) refuseHighTokens() error {
	first := c.Server.FirstToken
	if !c.StateIsDefault || first == 0 || first >= maxExactToken {
		return nil
	}
	last, err := statedir.LastToken(c.State)
	if err != nil || last <= maxExactToken { // opening the directory reports that error
		return nil
	}
	return setting.Refuse("FIRST_TOKEN (--first-token)", strconv.FormatUint(first, 10), fmt.Sprintf(
		"an earlier run has raised the tokens in the default directory, %s, to %d, and tokens never fall: "+
			"set STATE_DIR to a new directory; or, if nothing relies on its locks and tokens, remove that one", c.State, last))
}

// explainAccess adds the likely cause to an error that says that the node's directory cannot be written.
func (c *Config) explainAccess(err error) error {
	isDenied := errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission)
	switch {
	case c.StateIsDefault && (isDenied || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, fs.ErrNotExist)):
		return fmt.Errorf("%w; that is the default directory: %s", err, StateDirAdvice)
	case c.InSystemd && isDenied:
		return fmt.Errorf("%w; the packaged systemd unit may write only to /var/lib/ticketing: "+
			"allow another directory with ReadWritePaths= in a drop-in (systemctl edit ticketing)", err)
	}
	return err
}
