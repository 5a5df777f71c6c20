package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"ticketing.example/internal/base/files"
	"ticketing.example/internal/config/keyfiles"
)

// expiryWarningPeriod is how long before a certificate's expiry Update warns.
const expiryWarningPeriod = 30 * 24 * time.Hour

// Update is Make (which issues certificates) for a directory that may already have some. It reissues those that
// lack a host, or all if renew is set, but refuses to replace a certificate from another CA. It needs a CA's key
// only to issue. undo restores the previous files, but keeps new CAs.
func Update(dir string, all []Certificate, validity time.Duration, renew bool) (notes []string, undo func() error, err error) {
	d := &directory{dir: dir, now: time.Now()}
	var wanted []Certificate
	for _, w := range all {
		path := d.path(w.file + ".crt")
		leaf, err := readCertificate(path)
		switch {
		case errors.Is(err, os.ErrNotExist):
			if err := d.checkCAKey(w); err != nil {
				return nil, nil, err
			}
		case err != nil:
			return nil, nil, err
		case renew || slices.ContainsFunc(w.hosts, func(host string) bool { return leaf.VerifyHostname(host) != nil }):
			if err := d.checkReplaceable(leaf, w); err != nil {
				return nil, nil, err
			}
		default:
			if err := files.Workstation.Sync(path, d.path(w.file+".key")); err != nil { // the run that wrote them may have been killed
				return nil, nil, err
			}
			if leaf.NotAfter.Sub(d.now) < expiryWarningPeriod {
				d.notes = append(d.notes, fmt.Sprintf("%s is valid only until %s: use --renew with ticketing cluster prepare", path, formatDate(leaf.NotAfter)))
			}
			continue
		}
		for _, host := range w.formerHosts {
			if !slices.Contains(w.hosts, host) {
				w.hosts = append(slices.Clone(w.hosts), host)
			}
		}
		wanted = append(wanted, w)
	}
	undo, err = d.snapshot(wanted)
	if err != nil {
		return nil, nil, err
	}
	made, err := d.replace(wanted, validity)
	return append(d.notes, made...), undo, err
}

// snapshot returns a function that restores the files of some certificates, or their absence.
func (d *directory) snapshot(all []Certificate) (restore func() error, err error) {
	var steps []func() error
	for _, w := range all {
		for path, mode := range map[string]os.FileMode{d.path(w.file + ".crt"): 0o644, d.path(w.file + ".key"): 0o600} {
			switch data, err := os.ReadFile(path); {
			case err == nil:
				steps = append(steps, func() error { return errors.Join(os.WriteFile(path, data, mode), files.Workstation.Sync(path)) })
			case errors.Is(err, os.ErrNotExist):
				steps = append(steps, func() error { return os.Remove(path) })
			default:
				return nil, err
			}
		}
	}
	return func() (err error) {
		for _, step := range steps {
			err = errors.Join(err, step())
		}
		return errors.Join(err, files.Workstation.Sync(d.dir))
	}, nil
}

// HasExpired reports whether a PEM file begins with a certificate that is no longer valid.
func HasExpired(text []byte) bool {
	chain := keyfiles.Certificates(text)
	return len(chain) > 0 && time.Now().After(chain[0].NotAfter)
}

// checkCAKey fails if w's CA exists but its key is missing, as when the operator keeps it offline.
func (d *directory) checkCAKey(w Certificate) error {
	var missing []string
	for _, ca := range []string{nodesCA, clientsCA} {
		_, crtErr := os.Stat(d.path(ca + ".crt"))
		if _, keyErr := os.Stat(d.path(ca + ".key")); crtErr == nil && errors.Is(keyErr, os.ErrNotExist) {
			missing = append(missing, d.path(ca+".key"))
		}
	}
	if !slices.Contains(missing, d.path(w.issuer+".key")) {
		return nil
	}
	return fmt.Errorf("a new %s.crt needs its CA: put back %s, and run this again; afterwards the keys can go offline again",
		w.file, strings.Join(missing, " and "))
}

func (d *directory) checkReplaceable(leaf *x509.Certificate, w Certificate) error {
	if err := d.checkCAKey(w); err != nil {
		return err
	}
	issuer, err := loadCA(d.path(w.issuer+".crt"), d.path(w.issuer+".key"))
	if err != nil {
		return fmt.Errorf("a new %s.crt needs its CA: %w", w.file, err)
	}
	if leaf.CheckSignatureFrom(issuer.Leaf) != nil {
		return fmt.Errorf("%s must be issued anew for %v, but it is not from %s.crt: replace it yourself, or move it and its key away",
			d.path(w.file+".crt"), w.hosts, w.issuer)
	}
	return nil
}

// replace is Make over existing files, which it restores if Make fails.
func (d *directory) replace(all []Certificate, validity time.Duration) (made []string, err error) {
	const aside = ".replaced"
	for _, w := range all {
		for _, path := range []string{d.path(w.file + ".crt"), d.path(w.file + ".key")} {
			err = os.Rename(path, path+aside)
			if errors.Is(err, os.ErrNotExist) {
				break // Make refuses what is left, such as a key without its certificate
			}
			if err != nil {
				return nil, err
			}
			// This runs after makeAllOrNone or a failed rename, and err is then the result of replace.
			defer func() {
				if err != nil {
					os.Rename(path+aside, path)
				} else {
					os.Remove(path + aside)
				}
			}()
		}
	}
	return (&directory{dir: d.dir, validity: validity, inUse: true}).makeAllOrNone(all)
}

// readCertificate returns the first certificate of a file.
func readCertificate(path string) (*x509.Certificate, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	chain := keyfiles.Certificates(data)
	if len(chain) == 0 {
		return nil, fmt.Errorf("%s: not a PEM certificate: restore it, or move it and its key away for a new one", path)
	}
	return chain[0], nil
}
