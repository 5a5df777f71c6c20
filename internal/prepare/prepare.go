// Package prepare writes the configuration of a whole cluster into one directory.
//
// The top of the directory has the sources: settings, secrets, access rules and certificates. The
// operator may edit them. Each node's folder, and that of clients, is derived from them, and is
// only overwritten where it is still as this package left it. The package uses no network. The
// command cluster prepare calls it.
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

	"ticketing.example/auth"
	"ticketing.example/internal/access"
	"ticketing.example/internal/certs"
	"ticketing.example/internal/credentials"
	"ticketing.example/internal/setting"
)

// Etc is where a folder is installed.
const Etc = "/etc/ticketing"

// Names in the directory.
const (
	ClientFolder   = "client"
	CommonFile     = "common.env"
	SecretsFile    = "secrets"
	AdminTokenFile = "admin-token"
	ClientsCAFile  = "clients-ca.crt"

	envFile       = "ticketing.env"
	accessFile    = "access.toml"
	readTokenFile = "read-token"
	nodesCAFile   = "nodes-ca.crt"
	recordFile    = "prepared.json"
)

// Request says what is to change. Nodes that it does not name stay.
type Request struct {
	Dir    string
	Nodes  []Node
	Remove []string // done first, so that a name can be used again
	Renew  bool
	Valid  time.Duration // of new certificates

	// Check judges a node's settings as the server would. Their files are named as in Dir. If
	// complete is false, some of the files exist only on the node.
	Check func(settings Settings, complete bool) error
}

// Result says what has changed.
type Result struct {
	Notes   []string // about the sources
	Nodes   []*Folder
	Client  *Folder
	Removed []string
}

// Folder is the configuration of one node, or of clients.
type Folder struct {
	Node
	PeerAddr, ClientAddr string
	Settings             Settings
	New                  bool     // the node was added by this run
	Changed              []string // files

	files    map[string][]byte
	complete bool // no setting names a file outside Etc
}

// NeedsRestart reports whether a file has changed that a reload does not read.
func (f *Folder) NeedsRestart() bool {
	return slices.ContainsFunc(f.Changed, func(name string) bool {
		return name == envFile || slices.ContainsFunc([]string{"ADMIN_TOKEN_FILE", "ADMIN_READ_TOKEN_FILE", "CLUSTER_TLS_CA_FILE"},
			func(variable string) bool { return f.Settings[variable] == Etc+"/"+name })
	})
}

// InputError is a mistake in the request or in a file.
type InputError struct{ error }

func refuse(format string, args ...any) error { return InputError{fmt.Errorf(format, args...)} }

// preparation is one run.
type preparation struct {
	Request
	Result
	record *record
}

func (p *preparation) path(names ...string) string {
	return filepath.Join(p.Dir, filepath.Join(names...))
}

// Run brings the directory up to date. After a mistake in the input no folder has changed, but
// missing sources may have been created: the result has notes about them.
func Run(r Request) (*Result, error) {
	p := &preparation{Request: r}
	for _, step := range []func() error{p.readRecord, p.chooseNodes, p.configure, p.createSources, p.collectFiles, p.writeFolders} {
		if err := step(); err != nil {
			return &p.Result, err
		}
	}
	return &p.Result, nil
}

// createSources creates the sources that never existed. A new one in place of a lost one would lock
// out every client or node.
func (p *preparation) createSources() error {
	for _, name := range []string{CommonFile, SecretsFile, AdminTokenFile, readTokenFile, nodesCAFile, ClientsCAFile} {
		if !exists(p.path(name)) && p.wasUsed(name) {
			return refuse("%s is missing, and is not generated again because nodes may depend on it: restore it from a backup or from a node's folder", p.path(name))
		}
	}
	if err := os.MkdirAll(p.Dir, 0o700); err != nil {
		return err
	}
	for _, source := range []struct{ name, text, what string }{
		{CommonFile, commonTemplate, "settings of all nodes"},
		{SecretsFile, rand.Text() + "\n", "secret for all keys"},
		{AdminTokenFile, rand.Text() + "\n", "admin token"},
		{readTokenFile, rand.Text() + "\n", "token for monitoring, which only reads"},
	} {
		if path := p.path(source.name); !exists(path) {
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
		wanted = append(wanted, certs.Node(f.Name, f.Hosts), certs.Server(f.Name, served))
	}
	told, err := certs.Update(p.Dir, wanted, p.Valid, p.Renew)
	p.Notes = append(p.Notes, told...)
	return err
}

// wasUsed reports whether an earlier run has used a source, even if its record is lost.
func (p *preparation) wasUsed(source string) bool {
	return len(p.record.Files) > 0 || slices.ContainsFunc(p.Result.Nodes, func(f *Folder) bool { return exists(p.path(f.Name, source)) })
}

// collectFiles gives each folder the files that its settings name, and checks them.
func (p *preparation) collectFiles() error {
	for _, f := range append(slices.Clone(p.Result.Nodes), p.Client) {
		f.files, f.complete = map[string][]byte{envFile: f.Settings.render(f.Name)}, true
		local := Settings{}
		for _, variable := range f.Settings.names() {
			value := f.Settings[variable]
			local[variable] = value
			if !namesFile(variable) {
				continue
			}
			name, inside := strings.CutPrefix(value, Etc+"/")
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
			break
		}
		if err := p.collectUsers(f); err != nil {
			return InputError{err}
		}
		if err := p.Check(local, f.complete); err != nil {
			return refuse("settings of %s (from %s and %s): %w", f.Name, p.path(CommonFile), p.path(f.Name+".env"), err)
		}
	}
	return nil
}

// collect adds a source to a folder.
func (p *preparation) collect(f *Folder, namedBy, name string) error {
	name = filepath.ToSlash(filepath.Clean(name))
	top, _, _ := strings.Cut(name, "/")
	switch {
	case !filepath.IsLocal(name) || name == envFile || top == ClientFolder || p.record.find(top) != nil:
		return refuse("%s names %q: must be a file in %s, outside the generated folders, with a path relative to it", namedBy, name, p.Dir)
	case strings.HasSuffix(name, "-ca.key"):
		return refuse("%s names %q: the key of a CA must stay in %s", namedBy, name, p.Dir)
	}
	text, err := credentials.ReadText(p.path(name), maxSource)
	if err != nil {
		return refuse("%s, which %s names: %w", p.path(name), namedBy, err)
	}
	if len(text) > 0 && text[len(text)-1] != '\n' { // a reload would take it for half written
		f.files[name] = append(text, '\n')
		return nil
	}
	f.files[name], err = os.ReadFile(p.path(name)) // verbatim: older clients take a byte order mark for part of the secret
	return err
}

// collectUsers checks the secrets, and adds the secret files that the access rules name.
func (p *preparation) collectUsers(f *Folder) error {
	secrets, err := auth.ParseSecrets(f.files[SecretsFile])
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
			return refuse("%s: secret_file %q must be a path relative to this file, so that it can be copied to the nodes", rules.Path, file)
		}
		if err := p.collect(f, rules.Path, filepath.Join(filepath.Dir(name), file)); err != nil {
			return err
		}
	}
	return nil
}
