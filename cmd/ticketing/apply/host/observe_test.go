//go:build linux

package host

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/prepare"
)

func TestWhatARestartWouldChange(t *testing.T) {
	type settings = prepare.Settings
	h := New([]string{"ACCESS_FILE", "ADMIN_TOKEN_FILE", "LOOPS"})
	h.bundle = &prepare.Bundle{Files: map[string][]byte{"token": []byte("new")}}
	token := settings{"ADMIN_TOKEN_FILE": inEtc("token")}
	for name, c := range map[string]struct {
		process, target settings
		loadedToken     string
		outdated        []string
		oldSecrets      bool
	}{
		"a variable of systemd":   {process: settings{"INVOCATION_ID": "1"}},
		"an empty value":          {target: settings{"LOOPS": ""}, outdated: []string{"LOOPS"}},
		"teams are turned on":     {target: settings{"ACCESS_FILE": "a"}, outdated: []string{"ACCESS_FILE"}},
		"off, with other changes": {settings{"ACCESS_FILE": "a", "LOOPS": "1"}, nil, "", []string{"ACCESS_FILE", "LOOPS"}, true},
		"the same token":          {token, token, "new", nil, false},
		"another token":           {token, token, "old", []string{"token"}, true},
	} {
		now := &observation{process: settings{}, target: c.target, loaded: loadedFiles{Files: map[string]string{"ADMIN_TOKEN_FILE": digest([]byte(c.loadedToken))}}}
		if c.process != nil {
			now.process = c.process
		}
		if h.findOutdated(now); !slices.Equal(now.Outdated, c.outdated) || now.OldSecrets != c.oldSecrets {
			t.Errorf("%s: outdated %v, old secrets %v", name, now.Outdated, now.OldSecrets)
		}
	}
}

func TestACopyWithAnOldModificationTimeIsNew(t *testing.T) {
	path, now := filepath.Join(t.TempDir(), "token"), time.Now()
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, now, now.Add(-48*time.Hour)); err != nil {
		t.Fatal(err)
	}
	if isOlder(path, now.Add(-24*time.Hour)) || !isOlder(path, now.Add(24*time.Hour)) {
		t.Error("the change time does not decide")
	}
}

// A node without data may bootstrap or be replaced. Here a link to itself makes one path unreadable, even for root.
func TestUnreadableDataIsNotMissing(t *testing.T) {
	for _, name := range []string{"snap", "wal", "wal/0.wal"} {
		dir := t.TempDir()
		if id, hasData, err := inspectDataDir(dir); id != "" || hasData || err != nil {
			t.Fatalf("an empty directory: %q, %v, %v", id, hasData, err)
		}
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.Symlink(path, path)); err != nil {
			t.Fatal(err)
		}
		if _, _, err := inspectDataDir(dir); !errors.Is(err, syscall.ELOOP) {
			t.Errorf("with %s unreadable, inspectDataDir's error is %v, want %v", name, err, syscall.ELOOP)
		}
	}
}
