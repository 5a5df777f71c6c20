// Package certs makes the certificates that TLS needs for a start: two private
// authorities, and what they vouch for.
//
// They are two because a program with a certificate of the nodes' authority is a node: a
// client's certificate must not be one. The package writes files, and only Update replaces one.
// The certs command and package internal/prepare call it.
package certs

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// caValidity is for how long authorities are valid: a new one has to reach every
// node. No certificate is valid for longer.
const caValidity = 10 * 365 * 24 * time.Hour

// The authorities' files are called this, and .crt or .key.
const (
	nodesCA   = "nodes-ca"
	clientsCA = "clients-ca"
)

// Certificate is one that is asked for.
type Certificate struct {
	file       string // without .crt and .key
	issuer     string // authority
	name       string
	hosts      []string // none: of a client
	alsoClient bool     // shown where the node connects as well

	former []string // hosts that Update adds when it issues the certificate, and does not require
}

// Keeping returns the certificate of a node that others may still know by its former hosts.
func (w Certificate) Keeping(former []string) Certificate {
	w.former = former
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

// Client is a certificate for a client to show.
func Client(name string) Certificate {
	return Certificate{file: name + "-client", issuer: clientsCA, name: name}
}

// Make writes certificates, and the authorities that are not there yet, to files in a
// directory, and says what it has made. If something fails, nothing new is left behind.
func Make(dir string, all []Certificate, valid time.Duration) (made []string, err error) {
	d := &directory{dir: dir, now: time.Now().Truncate(time.Second), valid: valid} // certificates have whole seconds
	if err := d.check(all); err != nil {
		return nil, err
	}
	if err := d.make(all); err != nil {
		d.removeCreated()
		return nil, err
	}
	return d.notes, nil
}

// directory is where certificates are made.
type directory struct {
	dir     string
	now     time.Time
	valid   time.Duration
	created []string
	notes   []string
}

func (d *directory) path(name string) string { return filepath.Join(d.dir, name) }

// check refuses to replace what is there, before anything is made.
func (d *directory) check(all []Certificate) error {
	seen := map[string]bool{}
	for _, w := range all {
		if seen[w.file] || w.file == nodesCA || w.file == clientsCA {
			return fmt.Errorf("%s.crt would be made twice: give each another name", w.file)
		}
		seen[w.file] = true
		for _, name := range []string{w.file + ".crt", w.file + ".key"} {
			if _, err := os.Lstat(d.path(name)); err == nil {
				return fmt.Errorf("%s already exists: move it away first", d.path(name))
			}
		}
	}
	return nil
}

func (d *directory) make(all []Certificate) error {
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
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
	return nil
}

// loadOrCreateCA returns the authority that is in the directory, or makes it.
func (d *directory) loadOrCreateCA(name string) (*Authority, error) {
	crt, key := d.path(name+".crt"), d.path(name+".key")
	_, crtErr := os.Lstat(crt)
	_, keyErr := os.Lstat(key)
	if crtErr == nil && keyErr == nil {
		return loadCA(crt, key)
	}
	if crtErr == nil || keyErr == nil {
		return nil, fmt.Errorf("only one of %s and %s exists: restore the other, or move it away for a new CA", crt, key)
	}
	issuer, err := NewAuthority("Ticketing "+strings.TrimSuffix(name, "-ca")+" authority", d.now, caValidity)
	if err != nil {
		return nil, err
	}
	if err := d.write(name, &issuer.Certificate); err != nil {
		return nil, err
	}
	d.addNote(name, "CA for "+strings.TrimSuffix(name, "-ca"), issuer.Leaf.NotAfter)
	return issuer, nil
}

func (d *directory) issue(issuer *Authority, w Certificate) error {
	until := d.now.Add(d.valid)
	if until.After(issuer.Leaf.NotAfter) {
		return fmt.Errorf("%s.crt would be valid until %s, but its CA only until %s: shorten --valid, or move the CA away for a new one",
			w.file, formatDate(until), formatDate(issuer.Leaf.NotAfter))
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
	return errors.Join(err, f.Close())
}

func (d *directory) removeCreated() {
	for _, path := range d.created {
		os.Remove(path)
	}
}
