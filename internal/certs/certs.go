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

// authorityValid is for how long authorities are valid: a new one has to reach every
// node. No certificate is valid for longer.
const authorityValid = 10 * 365 * 24 * time.Hour

// The authorities' files are called this, and .crt or .key.
const (
	nodesCA   = "nodes-ca"
	clientsCA = "clients-ca"
)

// Certificate is one that is asked for.
type Certificate struct {
	file  string // without .crt and .key
	by    string // authority
	name  string
	hosts []string // none: of a client
	both  bool     // shown where the node connects as well

	former []string // hosts that Update adds when it issues the certificate, and does not require
}

// Keeping returns the certificate of a node that others may still know by its former hosts.
func (w Certificate) Keeping(former []string) Certificate {
	w.former = former
	return w
}

// Node is a certificate for a node of a cluster.
func Node(name string, hosts []string) Certificate {
	return Certificate{file: name, by: nodesCA, name: name, hosts: hosts, both: true}
}

// Server is a certificate for the client port of a server.
func Server(name string, hosts []string) Certificate {
	return Certificate{file: name + "-server", by: clientsCA, name: name, hosts: hosts}
}

// Client is a certificate for a client to show.
func Client(name string) Certificate {
	return Certificate{file: name + "-client", by: clientsCA, name: name}
}

// Make writes certificates, and the authorities that are not there yet, to files in a
// directory, and says what it has made. If something fails, nothing new is left behind.
func Make(dir string, all []Certificate, valid time.Duration) (made []string, err error) {
	d := &directory{dir: dir, now: time.Now().Truncate(time.Second), valid: valid} // certificates have whole seconds
	if err := d.check(all); err != nil {
		return nil, err
	}
	if err := d.make(all); err != nil {
		d.removeMade()
		return nil, err
	}
	return d.told, nil
}

// directory is where certificates are made.
type directory struct {
	dir   string
	now   time.Time
	valid time.Duration
	made  []string
	told  []string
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
		of := slices.DeleteFunc(slices.Clone(all), func(w Certificate) bool { return w.by != ca })
		if len(of) == 0 {
			continue
		}
		by, err := d.authority(ca)
		if err != nil {
			return err
		}
		for _, w := range of {
			if err := d.issue(by, w); err != nil {
				return err
			}
		}
	}
	return nil
}

// authority returns the authority that is in the directory, or makes it.
func (d *directory) authority(name string) (*Authority, error) {
	crt, key := d.path(name+".crt"), d.path(name+".key")
	_, crtErr := os.Lstat(crt)
	_, keyErr := os.Lstat(key)
	if crtErr == nil && keyErr == nil {
		return loadAuthority(crt, key)
	}
	if crtErr == nil || keyErr == nil {
		return nil, fmt.Errorf("only one of %s and %s exists: restore the other, or move it away for a new CA", crt, key)
	}
	by, err := NewAuthority("Ticketing "+strings.TrimSuffix(name, "-ca")+" authority", d.now, authorityValid)
	if err != nil {
		return nil, err
	}
	if err := d.write(name, &by.Certificate); err != nil {
		return nil, err
	}
	d.tell(name, "CA for "+strings.TrimSuffix(name, "-ca"), by.Leaf.NotAfter)
	return by, nil
}

func (d *directory) issue(by *Authority, w Certificate) error {
	until := d.now.Add(d.valid)
	if until.After(by.Leaf.NotAfter) {
		return fmt.Errorf("%s.crt would be valid until %s, but its CA only until %s: shorten --valid, or move the CA away for a new one",
			w.file, day(until), day(by.Leaf.NotAfter))
	}
	cert, err := by.Issue(w.name, w.hosts, w.both, d.now, until)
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
	if w.both {
		what = "node " + w.name + " at " + strings.Join(w.hosts, ", ")
	}
	d.tell(w.file, what, until)
	return nil
}

func (d *directory) tell(file, what string, until time.Time) {
	d.told = append(d.told, fmt.Sprintf("%s.{crt,key}: %s, valid until %s", d.path(file), what, day(until)))
}

func day(t time.Time) string { return t.UTC().Format(time.DateOnly) }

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
	d.made = append(d.made, path)
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}

func (d *directory) removeMade() {
	for _, path := range d.made {
		os.Remove(path)
	}
}
