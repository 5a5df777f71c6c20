package chaos

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// A mistake is a planted bug: a few edits of the server's source that a chaos run must detect.
type mistake struct {
	Name           string
	Edits          []edit
	Only           []string // the faults that expose the bug; empty means all
	Single         bool     // the bug is tested on a single node
	Quiet          bool     // the bug shows only without load
	RefusedByState bool     // the replicated state rejects the bad record before any client sees it
}

// An edit replaces text in one source file. Old must occur exactly once, or the build
// fails, so that the edits cannot go out of date unnoticed.
type edit struct {
	File     string // relative to the module root
	Old, New string
}

// FindMistakes does one chaos run for each planted bug whose name contains named.
// It returns an error unless every bug is detected.
func FindMistakes(ctx context.Context, cfg Config, named string, out io.Writer) error {
	var missed []string
	for _, m := range mistakes {
		if cfg.Single && !m.Single || !strings.Contains(m.Name, named) {
			continue
		}
		fmt.Fprintf(out, "--- %s\n", m.Name)
		found, err := m.find(ctx, cfg, out)
		if err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
		if found {
			fmt.Fprintf(out, "--- %s: found\n", m.Name)
		} else {
			missed = append(missed, m.Name)
			fmt.Fprintf(out, "--- %s: NOT FOUND\n", m.Name)
		}
	}
	if len(missed) > 0 {
		return fmt.Errorf("not found: %s", strings.Join(missed, "; "))
	}
	return nil
}

// find builds a server with the bug, and reports whether a run detects a violation in what clients were
// told. A server that merely crashes does not count, except for the refusal that RefusedByState expects.
func (m *mistake) find(ctx context.Context, cfg Config, out io.Writer) (bool, error) {
	dir, err := os.MkdirTemp(cfg.Dir, "")
	if err != nil {
		return false, err
	}
	defer os.RemoveAll(dir)
	cfg.Dir, cfg.Only, cfg.Quiet, cfg.Binary = dir, m.Only, m.Quiet, filepath.Join(dir, "ticketing")
	cfg.Single = m.Single
	if err := m.build(ctx, cfg.Binary, dir); err != nil {
		return false, err
	}
	err = Enter(ctx, cfg, out)
	if err == nil || !errors.Is(err, ErrFound) {
		return false, err
	}
	report, err := ReadReport(dir)
	if err != nil {
		return false, err
	}
	for i := range report.Violations {
		if v := &report.Violations[i]; v.Check != "run" || m.RefusedByState && strings.Contains(v.What, stateRefusalText) {
			return true, nil
		}
	}
	return false, nil
}

// build builds the server with the bug. It uses an overlay, so no file of the module changes.
func (m *mistake) build(ctx context.Context, binary, dir string) error {
	root, err := moduleRoot(ctx)
	if err != nil {
		return err
	}
	replace := map[string]string{}
	for i, e := range m.Edits {
		path := filepath.Join(root, filepath.FromSlash(e.File))
		text, err := e.apply(cmp.Or(replace[path], path))
		if err != nil {
			return err
		}
		replace[path] = filepath.Join(dir, fmt.Sprintf("spoiled%d.go", i))
		if err := os.WriteFile(replace[path], []byte(text), 0o644); err != nil {
			return err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	list := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(list, overlay, 0o644); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-overlay", list, "-o", binary, "ticketing.example/cmd/ticketing")
	cmd.Dir = root
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("building it: %w: %s", err, said)
	}
	return nil
}

// apply returns the text of the file at path with the edit made.
func (e *edit) apply(path string) (string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	if n := strings.Count(string(text), e.Old); n != 1 {
		return "", fmt.Errorf("%s has the text to be changed %d times, want once:\n%s", e.File, n, e.Old)
	}
	return strings.Replace(string(text), e.Old, e.New, 1), nil
}

func moduleRoot(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return "", fmt.Errorf("finding the module: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}
