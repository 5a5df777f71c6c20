// Package statedir owns the directory STATE_DIR: what a single node keeps on disk
// for its next start. Package loop calls it. It reads no clock.
//
// At any moment the file "state" says what the next start has to do:
//
//	ticketing state 1
//	tokens 1797500004294967296           issue only tokens above this one
//	pause 30                             grant no key for this many seconds
//	lock 1797500000000000017 60 invoice  this token holds this key, with a lease of 60 s
//	end 5c2a90de                         CRC-32C of all lines above
//
// Version 2 adds the line "hold TERMS TOKEN LEASE KEY...", with replica.Terms in hexadecimal.
// Version 3 lists no lock: they are in the database "leases" (leases.go), which the other versions ignore.
//
// While a server runs, the file has version 3 and says what is right after a crash: the tokens are
// reserved ahead, the pause covers the short leases, and longer ones are in the database. A server that
// ends as planned writes the last token, no pause, and every held lock. The next
// start replaces that file before it grants a key, so that no lock is restored twice.
//
// The file is always replaced as a whole, never changed in place.
package statedir

import (
	"bufio"
	"cmp"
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
	stateFile  = "state"
	newFile    = "state.new" // becomes the state when it is complete
	leasesFile = "leases"
	lockFile   = "lock" // locked while a server uses the directory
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
	Stored bool // it was read from the database
}

// Dir is a directory that this process alone uses.
type Dir struct {
	path string
	dir  *os.File // to sync the names in it
	lock *os.File

	leases leases
}

// Open makes the directory if it is not there, and takes it for this process.
func Open(path string) (*Dir, error) {
	if err := refuseCluster(path); err != nil {
		return nil, err
	}
	return OpenForImport(path)
}

// OpenForImport is Open for a directory that a cluster may have a claim on.
func OpenForImport(path string) (*Dir, error) {
	if err := makeDir(path); err != nil {
		return nil, explain(path, err)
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
	if err := refuseCluster(path); err != nil {
		return err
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
	if _, _, err = (&Dir{path: path}).Read(func(Lock) {}); errors.Is(err, errInUse) {
		return nil
	}
	return err
}

// Close lets another server use the directory.
func (d *Dir) Close() error {
	return errors.Join(d.leases.close(), d.dir.Close(), d.lock.Close()) // of a nil file: an error, and no harm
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
	var has bool
	if p, err = decode(f, restore); err == nil {
		has, err = d.hasDatabase()
	}
	if has {
		err = readLeases(d.file(leasesFile), restore)
	}
	if err != nil {
		return Plan{}, false, explain(d.path, err)
	}
	return p, true, nil
}

// Write replaces the plan for the next start, and returns when the disk has it. After
// an error, the disk has the former plan or this one. locks may be nil, and is ranged over twice.
func (d *Dir) Write(p Plan, locks iter.Seq[Lock]) error {
	if err := d.replace(versionFor(locks), p, locks); err != nil {
		return explain(d.path, err)
	}
	_ = d.leases.close()
	d.leases = leases{}
	_ = os.Remove(d.file(leasesFile)) // it has no meaning now
	return nil
}

// Update is Write for a running server, at a cost that depends only on the changes. The first
// call replaces all stored locks. The plan and the changes reach the disk independently, so
// neither may rely on the other. After an error, the next call writes these changes too,
// so their keys must not be modified.
func (d *Dir) Update(p Plan, now time.Duration, changes []Lease) error {
	d.leases.note(changes)
	if err := d.update(p, now); err != nil {
		return explain(d.path, err)
	}
	return nil
}

func (d *Dir) update(p Plan, now time.Duration) error {
	if !d.leases.begun {
		if migrated, err := d.migrate(p, now); migrated || err != nil {
			return err
		}
	}
	committed := make(chan error)
	go func() { committed <- d.leases.write(d.file(leasesFile), now) }()
	return cmp.Or(d.replace(databaseVersion, p, nil), <-committed)
}

// migrate makes a new database, unless the state has one. The former state stands until that is complete.
func (d *Dir) migrate(p Plan, now time.Duration) (migrated bool, err error) {
	if has, err := d.hasDatabase(); has || err != nil {
		return false, err
	}
	if err := os.WriteFile(d.file(leasesFile), nil, 0o600); err != nil {
		return false, err
	}
	named := make(chan error)
	go func() { named <- d.dir.Sync() }()
	if err := cmp.Or(d.leases.write(d.file(leasesFile), now), <-named); err != nil {
		return false, err
	}
	return true, d.replace(databaseVersion, p, nil)
}

// hasDatabase reports whether the state has version 3.
func (d *Dir) hasDatabase() (bool, error) {
	f, err := os.Open(d.file(stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer f.Close()
	first, err := bufio.NewReader(f).ReadString('\n')
	return first == title+databaseVersion+"\n", err
}

// HasLeases reports whether the database has leases. They run on only with each Update.
func (d *Dir) HasLeases() bool { return d.leases.some }

func (d *Dir) replace(version string, p Plan, locks iter.Seq[Lock]) (err error) {
	defer func() {
		if err != nil {
			_ = os.Remove(d.file(newFile)) // so that a full disk is no fuller
		}
	}()
	f, err := os.OpenFile(d.file(newFile), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	err = encode(f, version, p, locks)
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
