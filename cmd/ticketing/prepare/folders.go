package prepare

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ticketing.example/internal/base/files"
)

// The service's group must be able to read an installed folder, and other users must not.
const (
	folderMode = 0o750
	fileMode   = 0o640
)

// planFolders works out which files to write in the generated folders (one per node, and one for clients), and
// sets p.write to write them. These derived files are made from the sources, the files at the top of p.Dir.
// p.record, which is saved between runs, has their hashes, so a manual edit is detected and never overwritten.
// A file that already has the wanted content is not an edit, so an interrupted run can be repeated.
func (p *preparation) planFolders() error {
	wanted, hashes := map[string][]byte{}, map[string]string{}
	for _, f := range append(slices.Clone(p.Result.Nodes), p.Client) {
		for name, data := range f.files {
			wanted[f.Name+"/"+name], hashes[f.Name+"/"+name] = data, hashOf(data)
		}
	}
	outdated, err := p.findOutdated(wanted)
	if err != nil {
		return err
	}
	// Installed copies of an earlier form keep working, so the new form is neither a revision nor worth a warning.
	// A revision's ID is made from an earlier form, so that releases agree on it.
	const clientFile = ClientFolder + "/" + EnvFile
	earlier, forID := p.earlierClientHashes(), maps.Clone(hashes)
	forID[clientFile] = earlier[len(earlier)-1]
	if recorded := p.record.Files[clientFile]; slices.Contains(earlier, recorded) {
		forID[clientFile], p.record.Files[clientFile] = recorded, hashes[clientFile]
	}
	if len(p.record.Revisions) == 0 || len(p.Removed) > 0 || !maps.Equal(hashes, p.record.Files) {
		p.record.Revisions = append(p.record.Revisions, p.record.nextRevision(forID))
	}
	p.warnOfClientFiles(hashes)
	p.record.Files = hashes
	p.write = func() error { return p.writeFolders(outdated, wanted) }
	return nil
}

// nextRevision returns the ID of a new revision of the folders: a hash of the previous ID and the new state.
// So copies of a directory that get the same change agree on it.
func (r *record) nextRevision(hashes map[string]string) string {
	text := fmt.Sprintln(r.Revisions[max(0, len(r.Revisions)-1):], hashes, r.Removals) // a map is printed in order
	for _, m := range r.Nodes {
		text += fmt.Sprintln(m.Name, m.Hosts)
	}
	return hashOf([]byte(text))[:16]
}

func (p *preparation) writeFolders(outdated []string, wanted map[string][]byte) (err error) {
	folders := append(slices.Clone(p.Result.Nodes), p.Client)
	for _, name := range p.Removed {
		if err := p.removeDerived(name + "/" + ManifestFile); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	for _, file := range outdated {
		folder, name, _ := strings.Cut(file, "/")
		if data, ok := wanted[file]; ok {
			err = p.writeDerived(file, data)
		} else {
			err = p.removeDerived(file)
		}
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(folders, func(f *Folder) bool { return f.Name == folder }); i >= 0 {
			folders[i].Changed = append(folders[i].Changed, name)
		}
	}
	for file := range wanted { // version control and some copies lose modes
		p.setModes(file)
	}
	return nil
}

// warnOfClientFiles warns of changed client files, since no command distributes them to the clients.
func (p *preparation) warnOfClientFiles(hashes map[string]string) {
	var paths []string
	for _, name := range slices.Sorted(maps.Keys(p.Client.files)) {
		file := ClientFolder + "/" + name
		if before, had := p.record.Files[file]; had && before != hashes[file] {
			paths = append(paths, p.path(file))
		}
	}
	if paths != nil {
		p.Notes = append(p.Notes, "warning: files for clients change, and clients with the earlier addresses, secret or CA may be cut off: "+strings.Join(paths, ", "))
	}
}

// findOutdated returns the files to write or remove, or an error that names the edited ones.
func (p *preparation) findOutdated(wanted map[string][]byte) (outdated []string, err error) {
	var edited []string
	all := slices.Concat(slices.Collect(maps.Keys(wanted)), slices.Collect(maps.Keys(p.record.Files)))
	slices.Sort(all)
	for _, file := range slices.Compact(all) {
		if !filepath.IsLocal(file) {
			return nil, inputErrorf("%s is damaged: %q is not in %s", p.path(recordFile), file, p.Dir)
		}
		want, isWanted := wanted[file]
		switch data, err := os.ReadFile(p.path(file)); {
		case errors.Is(err, os.ErrNotExist):
			if isWanted {
				outdated = append(outdated, file)
			}
		case err != nil:
			return nil, err
		case isWanted && bytes.Equal(data, want):
		case hashOf(data) == p.record.Files[file],
			hashOf(bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n"))) == p.record.Files[file]: // Git on Windows converts line endings
			outdated = append(outdated, file)
		default:
			edited = append(edited, fmt.Sprintf("%s (its source is %s)", p.path(file), p.sourceOf(file)))
		}
	}
	if edited != nil {
		return nil, inputErrorf("no folder was changed, because edits would be lost in %s. Move each edit to the source, delete the edited copy, and run this again",
			strings.Join(edited, ", "))
	}
	return outdated, nil
}

func (p *preparation) sourceOf(file string) string {
	switch folder, name, _ := strings.Cut(file, "/"); {
	case name != EnvFile:
		return p.path(name)
	case folder == ClientFolder:
		return "the list of nodes; keep your own settings in another file"
	default:
		return p.path(CommonFile) + " or " + p.path(folder+".env")
	}
}

func (p *preparation) writeDerived(file string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(p.path(file)), folderMode); err != nil {
		return err
	}
	return writeFile(p.path(file), data, fileMode)
}

// removeDerived also removes the folders that become empty.
func (p *preparation) removeDerived(file string) error {
	if err := os.Remove(p.path(file)); err != nil {
		return err
	}
	dir := filepath.Dir(file)
	for dir != "." && os.Remove(p.path(dir)) == nil {
		dir = filepath.Dir(dir)
	}
	return files.Workstation.Sync(p.path(dir))
}

// setModes ignores failures: protectSources has made the directory private or warned, and a node sets its own
// modes.
func (p *preparation) setModes(file string) {
	_ = os.Chmod(p.path(file), fileMode)
	for dir := filepath.Dir(file); dir != "."; dir = filepath.Dir(dir) {
		_ = os.Chmod(p.path(dir), folderMode)
	}
}

// writeFile replaces a file atomically.
func writeFile(path string, data []byte, mode os.FileMode) error {
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.Write(data)
	if err := errors.Join(err, f.Chmod(mode), files.Workstation.SyncAndClose(f)); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

func hashOf(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }
