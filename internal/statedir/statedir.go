// Package statedir owns the directory STATE_DIR: what a single node keeps on disk
// for its next start. Package loop calls it. It has no goroutine and reads no clock.
//
// There is one file, "state". At any moment it says what the next start has to do:
//
//	ticketing state 1
//	tokens 1797500004294967296           issue only tokens above this one
//	pause 30                             grant no key for this many seconds
//	lock 1797500000000000017 60 invoice  this token holds this key, with a lease of 60 s
//	end 5c2a90de                         CRC-32C of all lines above
//
// Version 2 adds the line "hold TERMS TOKEN LEASE KEY...", with replica.Terms in hexadecimal.
//
// While a server runs, the file says what is right after a crash: the tokens are
// reserved ahead, the pause covers the short leases, and longer ones are listed. A server that
// ends as planned writes the last token, no pause, and every held lock. The next
// start replaces that file before it grants a key, so that no lock is restored twice.
//
// The file is always replaced as a whole, never changed in place.
package statedir

import (
	"errors"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/cluster/replica"
)

const (
	stateFile = "state"
	newFile   = "state.new" // becomes the state when it is complete
	lockFile  = "lock"      // locked while a server uses the directory
)

// Plan is what the next start has to do.
type Plan struct {
	Tokens uint64        // issue only tokens above this one; at most math.MaxInt64
	Pause  time.Duration // grant no key for this long. Written in whole seconds, rounded up
}

// Lock is a lock that the next start restores.
type Lock struct {
	Key   []byte // or a key set. Of a Lock that was read: valid until the next one is read
	Token uint64 // at most Plan.Tokens
	Lease uint32 // seconds; more than 250 if it was extended
	replica.Terms
}

// Dir is a directory that this process alone uses.
type Dir struct {
	path string
	dir  *os.File // to sync the names in it
	lock *os.File
}

// Open makes the directory if it is not there, and takes it for this process.
func Open(path string) (*Dir, error) {
	if err := makeDir(path); err != nil {
		return nil, explain(path, err)
	}
	if _, err := os.Stat(filepath.Join(path, "wal")); err == nil {
		return nil, explain(path, errCluster)
	}
	d := &Dir{path: path}
	var err error
	if d.dir, err = os.Open(path); err != nil {
		return nil, explain(path, err)
	}
	if d.lock, err = os.OpenFile(d.file(lockFile), os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		d.Close()
		return nil, explain(path, err)
	}
	err = unix.Flock(int(d.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		err = errInUse
	}
	if err != nil {
		d.Close()
		return nil, explain(path, err)
	}
	return d, nil
}

// makeDir is os.MkdirAll, but syncs the parent of each new directory. Otherwise a power
// failure could take the directory away, and the next start would not pause.
func makeDir(path string) error {
	parent := filepath.Dir(filepath.Clean(path))
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) || parent == path {
		return os.MkdirAll(path, 0o700)
	}
	if err := makeDir(parent); err != nil {
		return err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	dir, err := os.Open(parent)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// Check returns the error that a start with this directory would meet, as far as it can be
// told without changing anything. A server may be running there.
func Check(path string) error {
	if _, err := os.Stat(filepath.Join(path, "wal")); err == nil {
		return explain(path, errCluster)
	}
	there := path
	err := unix.Access(there, unix.R_OK|unix.W_OK|unix.X_OK)
	for errors.Is(err, fs.ErrNotExist) && filepath.Dir(there) != there { // Open makes what is missing
		there = filepath.Dir(there)
		err = unix.Access(there, unix.W_OK|unix.X_OK)
	}
	if info, failed := os.Stat(there); failed == nil && !info.IsDir() {
		err = unix.ENOTDIR
	}
	if err != nil {
		return explain(path, err)
	}
	_, _, err = (&Dir{path: path}).Read(func(Lock) {})
	return err
}

// Close lets another server use the directory.
func (d *Dir) Close() error {
	return errors.Join(d.dir.Close(), d.lock.Close()) // of a nil file: an error, and no harm
}

func (d *Dir) file(name string) string { return filepath.Join(d.path, name) }

// Read returns the plan for this start and calls restore for each lock. found is
// false when the directory has no state: then no earlier life is known. After an
// error, the locks that were restored mean nothing.
func (d *Dir) Read(restore func(Lock)) (p Plan, found bool, err error) {
	f, err := os.Open(d.file(stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return Plan{}, false, nil
	}
	if err != nil {
		return Plan{}, false, explain(d.path, err)
	}
	defer f.Close()
	if p, err = decode(f, restore); err != nil {
		return Plan{}, false, explain(d.path, err)
	}
	return p, true, nil
}

// Write replaces the plan for the next start, and returns when the disk has it. After
// an error, the disk has the former plan or this one. locks may be nil, and is ranged over twice.
func (d *Dir) Write(p Plan, locks iter.Seq[Lock]) error {
	if err := d.replace(p, locks); err != nil {
		_ = os.Remove(d.file(newFile)) // so that a full disk is no fuller
		return explain(d.path, err)
	}
	return nil
}

func (d *Dir) replace(p Plan, locks iter.Seq[Lock]) error {
	f, err := os.OpenFile(d.file(newFile), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	err = encode(f, p, locks)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Rename(d.file(newFile), d.file(stateFile)); err != nil {
		return err
	}
	return d.dir.Sync()
}
