// Package prepare writes the configuration of a whole cluster into one directory.
//
// The top of the directory has the sources: settings, secrets, access rules and certificates. The operator
// may edit them. From the sources, the package generates a folder for each node and one for clients, and
// never overwrites a generated file that was edited. The record, prepared.json, carries state from one run to
// the next. The package uses no network. The commands "cluster prepare" and "cluster apply" call it.
package prepare

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"ticketing.example/cmd/ticketing/certs"
	"ticketing.example/internal/base/files"
	"ticketing.example/internal/config/access"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/setting"
)

// Etc is where a node's folder is installed.
const Etc = "/etc/ticketing"

// ClientEtc is where the client folder is installed. It is not in Etc, which the users of a node may not search.
const ClientEtc = "/etc/ticketing-cli"

// Names in the directory.
const (
	ClientFolder   = "client"
	CommonFile     = "common.env"
	SecretsFile    = "secrets"
	AdminTokenFile = "admin-token"
	ClientsCAFile  = "clients-ca.crt"
	EnvFile        = "ticketing.env"

	accessFile    = "access.toml"
	readTokenFile = "read-token"
	nodesCAFile   = "nodes-ca.crt"
	recordFile    = "prepared.json"
)

// Request describes the changes to make. Nodes that it does not name are kept.
type Request struct {
	Dir                 string
	Nodes               []Node
	Remove              []string      // done first, so that a name can be used again
	Renew               bool          // reissue all certificates
	Valid               time.Duration // validity period of new certificates
	ResetInitialMembers bool          // the cluster has never run, and all present nodes are to bootstrap it
	DryRun              bool          // skips the repair of file modes; the caller must skip Save

	// Check validates a node's settings as the server would. File paths in them point into Dir. If complete
	// is false, some of the files exist only on the node.
	Check func(settings Settings, complete bool) error
}

// Result says what has changed.
type Result struct {
	Notes   []string // messages for the operator
	Nodes   []*Folder
	Client  *Folder
	Removed []string

	dir    string
	record *record
	write  func() error // writes the folders; nil once called
	undo   func() error // restores the previous certificates; nil once the result is saved
}

// Folder is the configuration of one node, or of clients.
type Folder struct {
	Node
	PeerAddr, ClientAddr string
	Settings             Settings
	New                  bool     // the node was added by this run
	Changed              []string // names of the files that were written or removed

	files    map[string][]byte
	complete bool // no setting names a file outside Etc
}

// InputError is a mistake in the request or in a file.
type InputError struct{ error }

func inputErrorf(format string, args ...any) error { return InputError{fmt.Errorf(format, args...)} }

// preparation is the state of one Run.
type preparation struct {
	Request
	Result
	hasAccessFile  bool // access.toml exists
	accessRulesOff bool // common.env has an empty ACCESS_FILE=
}

func (p *preparation) path(names ...string) string {
	return filepath.Join(p.Dir, filepath.Join(names...))
}

// Run computes the folders, which Result.Save then writes. Even if Run fails, it may have created missing
// sources and reissued certificates; the result's notes list them.
func Run(r Request) (*Result, error) {
	p := &preparation{Request: r, Result: Result{dir: r.Dir}}
	for _, step := range []func() error{
		p.readRecord, p.updateNodes, p.findAccessFile, p.checkSources, p.configure, p.checkAccessRules,
		p.createSources, p.protectSources, p.collectFiles, p.planFolders,
	} {
		if err := step(); err != nil {
			return &p.Result, err
		}
	}
	return &p.Result, nil
}

// createSources creates the missing sources, and issues or updates the certificates.
func (p *preparation) createSources() error {
	if err := files.Workstation.MakeDirs(p.Dir, 0o700); err != nil {
		return err
	}
	for _, source := range []struct{ name, text, what string }{
		{CommonFile, commonTemplate, "settings of all nodes"},
		{SecretsFile, rand.Text() + "\n", "secret for all keys"},
		{AdminTokenFile, rand.Text() + "\n", "admin token"},
		{readTokenFile, rand.Text() + "\n", "token for monitoring, which only reads"},
	} {
		path := p.path(source.name)
		found, err := files.Exists(path)
		if err != nil {
			return err
		}
		if !found {
			if err := writeFile(path, []byte(source.text), 0o600); err != nil {
				return err
			}
			p.Notes = append(p.Notes, path+": "+source.what)
		}
	}
	var wanted []certs.Certificate
	for _, f := range p.Result.Nodes {
		served := f.Hosts
		if advertised := hostOf(f.ClientAddr); !slices.Contains(served, advertised) {
			served = append(slices.Clone(served), advertised)
		}
		former := p.record.formerHosts(f.Name)
		wanted = append(wanted, certs.Node(f.Name, f.Hosts).Keeping(former), certs.Server(f.Name, served).Keeping(former))
	}
	notes, undo, err := certs.Update(p.Dir, wanted, p.Valid, p.Renew)
	p.Notes, p.undo = append(p.Notes, notes...), undo
	return err
}

// collectFiles gives each folder the files that its settings name, and checks them.
func (p *preparation) collectFiles() error {
	for _, f := range append(slices.Clone(p.Result.Nodes), p.Client) {
		f.files, f.complete = map[string][]byte{EnvFile: p.render(f)}, true
		local := Settings{} // for Check: paths lead into Dir instead of Etc
		installedAs := Etc
		if f == p.Client {
			installedAs = ClientEtc
		}
		for _, variable := range f.Settings.names() {
			value := f.Settings[variable]
			local[variable] = value
			if !isFileSetting(variable) {
				continue
			}
			name, inside := strings.CutPrefix(value, installedAs+"/")
			if !inside {
				f.complete = false
				continue
			}
			local[variable] = p.path(name)
			if err := p.collect(f, variable, name); err != nil {
				return err
			}
		}
		if f == p.Client {
			break // the checks below are for nodes
		}
		if err := p.collectUsers(f); err != nil {
			return InputError{err}
		}
		for _, variable := range []string{"AUTH_SECRET_FILE", "ADMIN_TOKEN_FILE", "ADMIN_READ_TOKEN_FILE"} {
			if name, inside := strings.CutPrefix(f.Settings[variable], Etc+"/"); inside {
				if err := p.checkComment(f, name); err != nil {
					return err
				}
			}
		}
		if err := p.Check(local, f.complete); err != nil {
			sources := p.path(CommonFile)
			own := p.path(f.Name + ".env")
			if found, _ := files.Exists(own); found { // only the message depends on it
				sources += " and " + own
			}
			return inputErrorf("settings of %s (from %s): %w", f.Name, sources, err)
		}
	}
	return nil
}

// isGenerated reports whether a relative path names a file that each folder gets anyway, or lies in a generated folder.
func (p *preparation) isGenerated(name string) bool {
	if name == EnvFile || name == ManifestFile || name == InstalledFile {
		return true
	}
	top, _, _ := strings.Cut(name, "/")
	return top == ClientFolder || p.record.find(top) != nil
}

// collect adds the source file name to a folder. namedBy is the setting or file that refers to it.
func (p *preparation) collect(f *Folder, namedBy, name string) error {
	name = filepath.ToSlash(filepath.Clean(name))
	switch {
	case !filepath.IsLocal(name) || p.isGenerated(name):
		return inputErrorf("%s names %q: must be a file in %s, outside the generated folders, with a path relative to it", namedBy, name, p.Dir)
	case strings.HasSuffix(name, "-ca.key"):
		return inputErrorf("%s names %q: the key of a CA must stay in %s", namedBy, name, p.Dir)
	}
	text, err := credentials.ReadText(p.path(name), maxSourceBytes)
	if err != nil {
		return inputErrorf("%s, which %s names: %w", p.path(name), namedBy, err)
	}
	if len(text) > 0 && text[len(text)-1] != '\n' { // without a final newline, a reload would treat the file as half written
		f.files[name] = append(text, '\n')
		return nil
	}
	f.files[name], err = os.ReadFile(p.path(name)) // verbatim: older clients take a byte order mark for part of the secret
	return err
}

// collectUsers checks the secrets, and adds the secret files that the access rules name.
func (p *preparation) collectUsers(f *Folder) error {
	secrets, err := credentials.ParseForServer(f.files[SecretsFile])
	if err != nil {
		return fmt.Errorf("%s: %w; must be a file of secrets, one per line", p.path(SecretsFile), err)
	}
	name, inside := strings.CutPrefix(f.Settings["ACCESS_FILE"], Etc+"/")
	if !inside {
		return nil
	}
	rules := access.File{Path: p.path(name)}
	if _, err := rules.Load(secrets); err != nil {
		if refused, ok := errors.AsType[*setting.Error](err); ok {
			return fmt.Errorf("%s: %s", rules.Path, refused.Problem)
		}
		return err
	}
	for _, file := range rules.SecretFiles() {
		if filepath.IsAbs(file) {
			return inputErrorf("%s: secret_file %q must be a path relative to this file, so that it can be copied to the nodes", rules.Path, file)
		}
		file = filepath.Join(filepath.Dir(name), file)
		if err := p.collect(f, rules.Path, file); err != nil {
			return err
		}
		if err := p.checkComment(f, file); err != nil {
			return err
		}
	}
	return nil
}
