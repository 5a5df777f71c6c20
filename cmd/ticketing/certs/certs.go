// Package certs generates two private CAs, one for the nodes of a cluster and one for the client port, and
// issues certificates from them.
//
// The CAs are separate because any certificate of the nodes' CA authenticates its holder as a node, which a
// client must not be able to do. Only Update replaces existing files. The certs command and package
// cmd/ticketing/prepare call this package.
package certs

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"ticketing.example/internal/base/files"
)

// caValidity is long, because a new CA must be distributed to every node. No certificate outlives its CA.
const caValidity = 10 * 365 * 24 * time.Hour

// ChangeCAs is the advice for a CA that is in use, and must be replaced.
const ChangeCAs = "change the CAs as in docs/operating/change-ca.md"

// The base names of the CAs' .crt and .key files.
const (
	nodesCA   = "nodes-ca"
	clientsCA = "clients-ca"
)

// Certificate describes a certificate to issue.
type Certificate struct {
	file       string // without .crt and .key
	issuer     string // nodesCA or clientsCA
	name       string
	hosts      []string // empty for a client certificate
	alsoClient bool     // valid for both server and client authentication

	formerHosts []string // earlier hosts, which Update includes in a new certificate, but does not require of an existing one
}

// Keeping returns w with the node's former hosts, by which other nodes may still know it.
func (w Certificate) Keeping(former []string) Certificate {
	w.formerHosts = former
	return w
}

// Node is a certificate for a node of a cluster.
func Node(name string, hosts []string) Certificate {
	return Certificate{file: name, issuer: nodesCA, name: name, hosts: hosts, alsoClient: true}
}

// Server is a certificate for the client port of a server.
func Server(name string, hosts []string) Certificate {
	return Certificate{file: name + "-server", issuer: clientsCA, name: name, hosts: hosts}
}

// Client is a certificate for client authentication.
func Client(name string) Certificate {
	return Certificate{file: name + "-client", issuer: clientsCA, name: name}
}

// Make durably writes the certificates, which expire after validity, and any missing CA to dir. It returns a line
// about each. If it fails, it removes the files that it has created.
func Make(dir string, all []Certificate, validity time.Duration) (made []string, err error) {
	return (&directory{dir: dir, validity: validity}).makeAllOrNone(all)
}

func (d *directory) makeAllOrNone(all []Certificate) (made []string, err error) {
	d.now = time.Now().Truncate(time.Second) // certificates have whole seconds
	if err := d.check(all); err != nil {
		return nil, err
	}
	if err := d.make(all); err != nil {
		d.removeCreated()
		return nil, err
	}
	return d.notes, nil
}

// directory is the state of one Make or Update.
type directory struct {
	dir      string
	now      time.Time
	validity time.Duration
	inUse    bool     // a cluster depends on the CAs, so they cannot be moved away
	created  []string // paths to remove after a failure
	notes    []string // messages for the operator
}

func (d *directory) path(name string) string { return filepath.Join(d.dir, name) }

// check rejects duplicate names and existing files, before anything is written.
func (d *directory) check(all []Certificate) error {
	seen := map[string]bool{}
	for _, w := range all {
		if seen[w.file] || w.file == nodesCA || w.file == clientsCA {
			return fmt.Errorf("%s.crt would be made twice: give each another name", w.file)
		}
		seen[w.file] = true
		for _, name := range []string{w.file + ".crt", w.file + ".key"} {
			found, err := files.Exists(d.path(name))
			if err != nil {
				return err
			}
			if found {
				return fmt.Errorf("%s already exists: move it away first", d.path(name))
			}
		}
	}
	return nil
}

func (d *directory) make(all []Certificate) error {
	if err := files.Workstation.MakeDirs(d.dir, 0o700); err != nil {
		return err
	}
	for _, ca := range []string{nodesCA, clientsCA} {
		of := slices.DeleteFunc(slices.Clone(all), func(w Certificate) bool { return w.issuer != ca })
		if len(of) == 0 {
			continue
		}
		issuer, err := d.loadOrCreateCA(ca)
		if err != nil {
			return err
		}
		for _, w := range of {
			if err := d.issue(issuer, w); err != nil {
				return err
			}
		}
	}
	return files.Workstation.Sync(d.dir)
}

func (d *directory) loadOrCreateCA(name string) (*CA, error) {
	crt, key := d.path(name+".crt"), d.path(name+".key")
	hasCrt, crtErr := files.Exists(crt)
	hasKey, keyErr := files.Exists(key)
	if err := cmp.Or(crtErr, keyErr); err != nil {
		return nil, err
	}
	if hasCrt && hasKey {
		if err := files.Workstation.Sync(crt, key); err != nil { // the run that wrote them may have been killed
			return nil, err
		}
		return loadCA(crt, key)
	}
	if hasCrt || hasKey {
		return nil, fmt.Errorf("only one of %s and %s exists: restore the other, or move it away for a new CA", crt, key)
	}
	issuer, err := NewCA("Ticketing "+strings.TrimSuffix(name, "-ca")+" authority", d.now, caValidity)
	if err != nil {
		return nil, err
	}
	if err := d.write(name, &issuer.Certificate); err != nil {
		return nil, err
	}
	d.addNote(name, "CA for "+strings.TrimSuffix(name, "-ca"), issuer.Leaf.NotAfter)
	return issuer, nil
}

func (d *directory) issue(issuer *CA, w Certificate) error {
	until := d.now.Add(d.validity)
	if until.After(issuer.Leaf.NotAfter) {
		cure := "move the CA away for a new one; if it is in use, " + ChangeCAs
		if d.inUse {
			cure = ChangeCAs
		}
		return fmt.Errorf("%s.crt would be valid until %s, but its CA only until %s: shorten --valid, or %s",
			w.file, formatDate(until), formatDate(issuer.Leaf.NotAfter), cure)
	}
	cert, err := issuer.Issue(w.name, w.hosts, w.alsoClient, d.now, until)
	if err != nil {
		return err
	}
	if err := d.write(w.file, &cert); err != nil {
		return err
	}
	what := "client " + w.name
	if len(w.hosts) > 0 {
		what = "server " + w.name + " at " + strings.Join(w.hosts, ", ")
	}
	if w.alsoClient {
		what = "node " + w.name + " at " + strings.Join(w.hosts, ", ")
	}
	d.addNote(w.file, what, until)
	return nil
}

func (d *directory) addNote(file, what string, until time.Time) {
	d.notes = append(d.notes, fmt.Sprintf("%s.{crt,key}: %s, valid until %s", d.path(file), what, formatDate(until)))
}

func formatDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// write makes NAME.crt and NAME.key.
func (d *directory) write(name string, c *tls.Certificate) error {
	cert, key, err := EncodePEM(c)
	if err != nil {
		return err
	}
	if err := d.create(d.path(name+".key"), key, 0o600); err != nil {
		return err
	}
	return d.create(d.path(name+".crt"), cert, 0o644)
}

func (d *directory) create(path string, data []byte, mode os.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	d.created = append(d.created, path)
	_, err = f.Write(data)
	return errors.Join(err, files.Workstation.SyncAndClose(f))
}

func (d *directory) removeCreated() {
	for _, path := range d.created {
		os.Remove(path)
	}
}
