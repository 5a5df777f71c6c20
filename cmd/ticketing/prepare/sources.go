package prepare

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"ticketing.example/internal/base/files"
	"ticketing.example/internal/config/credentials"
)

func (p *preparation) findAccessFile() (err error) {
	p.hasAccessFile, err = files.Exists(p.path(accessFile))
	return err
}

// checkSources fails if a source that earlier runs used is missing. Sources are the files at the top of the
// directory, from which the nodes' folders are generated. Regenerating a lost secret or CA would lock out
// every client or node.
func (p *preparation) checkSources() error {
	for _, name := range []string{CommonFile, SecretsFile, AdminTokenFile, readTokenFile, nodesCAFile, ClientsCAFile} {
		found, err := files.Exists(p.path(name))
		if err != nil {
			return err
		}
		if found {
			continue
		}
		copied, err := p.findCopy(name)
		if err != nil {
			return err
		}
		// Only on the first run may a source be absent.
		if len(p.record.Files) == 0 && copied == "" {
			continue
		}
		advice := " or from " + Etc + " on a host that has it"
		switch {
		case name == CommonFile:
			if advice, err = p.adviseOnCommon(); err != nil {
				return err
			}
		case copied != "":
			advice = " or from " + copied
		}
		return inputErrorf("%s is missing, and is not generated again because nodes may depend on it: restore it from a backup%s", p.path(name), advice)
	}
	return nil
}

// findCopy returns the path of a source's copy in a generated folder, or "".
func (p *preparation) findCopy(source string) (string, error) {
	folders := []string{ClientFolder}
	for _, m := range p.record.Nodes {
		folders = append(folders, m.Name)
	}
	for _, folder := range folders {
		found, err := files.Exists(p.path(folder, source))
		if err != nil {
			return "", err
		}
		if found {
			return p.path(folder, source), nil
		}
	}
	return "", nil
}

// lastSettings returns the settings that an earlier run wrote to a node's folder.
func (p *preparation) lastSettings(m *member) (Settings, error) {
	text, err := files.ReadOptional(p.path(m.Name, EnvFile)) // a new node has none
	return ParseSettings(text), err
}

// adviseOnCommon returns advice for restoring a lost common.env. No folder has a copy, so it infers the
// content from the nodes' generated settings.
func (p *preparation) adviseOnCommon() (string, error) {
	common := Settings{}
	for _, m := range p.record.Nodes {
		text, err := credentials.ReadText(p.path(m.Name+".env"), maxSourceBytes)
		if err != nil && !errors.Is(err, os.ErrNotExist) { // the file is optional
			return "", inputErrorf("%s: %w", p.path(m.Name+".env"), err)
		}
		own, defaults := ParseSettings(text), m.defaults()
		defaults["CLUSTER_ADVERTISE_CLIENT"] = ""
		if p.hasAccessFile {
			defaults["ACCESS_FILE"], defaults["ADMIN_REQUIRE_TOKEN"] = Etc+"/"+accessFile, "true"
		}
		last, err := p.lastSettings(m)
		if err != nil {
			return "", err
		}
		// Drop what does not come from common.env: the node's own settings, defaults, and generated values.
		maps.DeleteFunc(last, func(variable, value string) bool {
			_, isOwn := own[variable]
			usual, hasDefault := defaults[variable]
			isDefault := hasDefault && value == usual
			advertisesOwnHost := variable == "CLUSTER_ADVERTISE_CLIENT" && hostOf(value) == m.Hosts[0]
			isGenerated := slices.Contains(derivedSettings, variable) || slices.Contains(perNodeSettings, variable) || advertisesOwnHost
			return isOwn || isDefault || isGenerated
		})
		maps.Copy(common, last)
	}
	if len(common) == 0 {
		return ", or create it with the settings that you need; an empty file gives the defaults", nil
	}
	return ", or create it with the settings of the nodes' folders, one per line: " + strings.ReplaceAll(strings.TrimSpace(common.Lines()), "\n", " "), nil
}

// checkAccessRules refuses to drop the access rules unless the operator has turned them off explicitly. It
// sets record.HasAccessRules: whether the nodes have rules.
func (p *preparation) checkAccessRules() error {
	had := p.record.HasAccessRules
	for _, m := range p.record.Nodes {
		last, err := p.lastSettings(m)
		if err != nil {
			return err
		}
		had = had || p.record.Files[m.Name+"/"+accessFile] != "" || last["ACCESS_FILE"] != ""
	}
	p.record.HasAccessRules = p.Result.Nodes[0].Settings["ACCESS_FILE"] != ""
	switch {
	case had && !p.record.HasAccessRules && !p.accessRulesOff:
		return inputErrorf("the nodes have access rules, but %s is missing and %s names no other file. That would lock out the teams, and open the admin port: "+
			"restore it from a backup or from a node's folder. To turn teams off on purpose, put the line ACCESS_FILE= into %[2]s",
			p.path(accessFile), p.path(CommonFile))
	case p.accessRulesOff && p.hasAccessFile:
		p.Notes = append(p.Notes, p.path(accessFile)+" is ignored: "+p.path(CommonFile)+" has ACCESS_FILE=")
	}
	return nil
}

// checkComment refuses a secret file whose only line looks like a comment, because that line would become the
// secret. If a node already has the file, clients may be using that secret, so it only warns.
func (p *preparation) checkComment(f *Folder, name string) error {
	name = filepath.ToSlash(filepath.Clean(name))
	if !credentials.IsLikelyComment(p.path(name)) {
		return nil
	}
	problem := p.path(name) + ": its only line starts with # and looks like a comment, but the only line of a file is its secret"
	if !slices.ContainsFunc(p.record.Nodes, func(m *member) bool {
		copied, _ := os.ReadFile(p.path(m.Name, name))
		return bytes.Equal(copied, f.files[name]) || p.record.Files[m.Name+"/"+name] == hashOf(f.files[name])
	}) {
		return inputErrorf("%s. Put a secret into the file; to lock a team out, remove its user from the access rules", problem)
	}
	if note := "warning: " + problem + ". Replace it"; !slices.Contains(p.Notes, note) {
		p.Notes = append(p.Notes, note)
	}
	return nil
}

// privateSource matches the sources that only their owner may access. The directory's mode protects the rest.
var privateSource = regexp.MustCompile(`^(secrets|admin-token|read-token|prepared\.json|.*\.(key|secret))$`)

// protectSources repairs modes, which version control and some copies lose.
func (p *preparation) protectSources() error {
	if runtime.GOOS == "windows" {
		p.Notes = append(p.Notes, "warning: Windows has no file modes: make sure that only you can open "+p.Dir)
		return nil
	}
	entries, err := os.ReadDir(p.Dir)
	if err != nil || p.DryRun {
		return err
	}
	paths := []string{p.Dir}
	for _, entry := range entries {
		if privateSource.MatchString(entry.Name()) {
			paths = append(paths, p.path(entry.Name()))
		}
	}
	var repaired, open []string
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil || info.Mode().Perm()&0o077 == 0 {
			continue
		}
		if info.Mode()&os.ModeSticky == 0 { // a sticky directory, such as /tmp, is shared on purpose
			_ = os.Chmod(path, info.Mode().Perm()&0o700) // some file systems ignore it without an error
		}
		if info, err = os.Stat(path); err == nil && info.Mode().Perm()&0o077 == 0 {
			repaired = append(repaired, path)
		} else {
			open = append(open, path)
		}
	}
	if repaired != nil {
		p.Notes = append(p.Notes, "made private, because other users had access: "+strings.Join(repaired, ", "))
	}
	if open != nil {
		p.Notes = append(p.Notes, "warning: other users have access, and the modes cannot be changed: "+strings.Join(open, ", "))
	}
	return nil
}
