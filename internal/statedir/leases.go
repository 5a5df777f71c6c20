package statedir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	bolt "go.etcd.io/bbolt"
)

// The file "leases" is a bbolt database with the bucket "leases". Numbers are big-endian:
//
//	token(8) keys → expires(8) terms   a stored lease; terms are replica.Terms
//	0x00          → now(8)             the server's clock at the last write; both times in nanoseconds
//
// bbolt has no checksum of its data, so the bucket's sequence number is set to the sum of the hashes of all pairs.
//
// bbolt's two meta pages point to its last two commits, and a damaged meta page cannot be told from a torn
// write. Falling back to the older page could then lose a commit that was reported as durable. So each real
// commit is followed by an empty one before it is reported, and either page has all its data. The sequence of
// markBucket is the transaction ID of the last real commit; it shows readers that this rule was followed.
const (
	leasesBucket = "leases"
	markBucket   = "staging" // a database of 0.3.0 has no empty commits, and lacks this bucket
	clockKey     = "\x00"
)

const (
	// fillBatchSize is how many leases one transaction adds to a new database. bbolt keeps several copies of
	// them in memory.
	fillBatchSize = 16384

	// fileLockTimeout is how long a server waits for bbolt's file lock, which a concurrent Check may hold.
	fileLockTimeout = 30 * time.Second
)

// secondMetaSyncTimeout is how long a commit waits for the sync of the empty commit, which follows bbolt's own
// two. On a slower disk, waiting would make requests time out, so it finishes in the background. Tests raise it.
var secondMetaSyncTimeout = 100 * time.Millisecond

var errModifiedExternally = errors.New("its file \"leases\" was removed or changed by another program")

// database is the file "leases" of a running server, which makes a change of one stored lease cheap. bbolt
// trusts its pages, and a corrupt one can crash the process. So bbolt only opens a file that this server has
// just created, and the database is abandoned at the first error or outside change.
type database struct {
	path     string
	db       *bolt.DB
	file     *os.File    // a second descriptor, so that its syncs do not consume write errors meant for bbolt's
	lastStat fs.FileInfo // the file after the last commit, to detect outside changes
	empty    bool        // the database has no leases
	panicked bool        // bbolt may still hold its mutexes
}

// createDatabase writes all leases to a new file.
func createDatabase(path string, s *leaseTable, now time.Duration) (_ *database, err error) {
	b := &database{path: path}
	if b.file, err = os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600); err != nil {
		return nil, err
	}
	if err := b.catchPanic(func() error { return b.fill(s, now) }); err != nil {
		b.close()
		_ = os.Remove(path)
		return nil, err
	}
	return b, nil
}

func (b *database) fill(s *leaseTable, now time.Duration) (err error) {
	// Without a stored freelist, a commit does not grow with the number of free pages. On Linux, the commit's
	// own sync covers a new file size.
	options := bolt.Options{Timeout: fileLockTimeout, NoFreelistSync: true, FreelistType: bolt.FreelistMapType, NoGrowSync: true, NoSync: true}
	if b.db, err = bolt.Open(b.path, 0o600, &options); err != nil {
		return fmt.Errorf("opening and memory-mapping %s: %w", b.path, err)
	}
	ids := slices.AppendSeq(make([]leaseID, 0, len(s.all)), maps.Keys(s.all))
	slices.SortFunc(ids, leaseID.compare)
	for first := true; first || len(ids) > 0; first = false {
		n := min(fillBatchSize, len(ids))
		if err := b.put(s, ids[:n], now, 1); err != nil { // full pages: new leases have higher tokens, so few are inserted between these
			return err
		}
		ids = ids[n:]
	}
	if err := b.commitEmpty(); err != nil {
		return err
	}
	if err := b.file.Sync(); err != nil {
		return err
	}
	b.lastStat, err = b.file.Stat()
	return err
}

// commit durably writes the changed leases. After an error, the database must be closed.
func (b *database) commit(s *leaseTable, changed []leaseID, now time.Duration) error {
	if !isUnchanged(b.path, b.lastStat) {
		return errModifiedExternally
	}
	if b.empty && len(changed) == 0 {
		return nil
	}
	slices.SortFunc(changed, leaseID.compare)
	err := b.catchPanic(func() error {
		if err := b.put(s, slices.Compact(changed), now, bolt.DefaultFillPercent); err != nil {
			return err
		}
		return b.commitEmpty()
	})
	if err != nil {
		return err
	}
	if b.lastStat, err = b.file.Stat(); err != nil {
		return err
	}
	synced := make(chan error, 1)
	go func() { synced <- b.file.Sync() }()
	select {
	case err = <-synced:
	case <-time.After(secondMetaSyncTimeout):
	}
	return err
}

// put writes the current state of the given leases in one transaction, and deletes those that s lacks.
// fillPercent is the fraction to which pages are filled.
func (b *database) put(s *leaseTable, ids []leaseID, now time.Duration, fillPercent float64) error {
	tx, err := b.db.Begin(true) // not DB.Update, which after a panic would walk all pages on a goroutine of its own
	if err != nil {
		return err
	}
	defer tx.Rollback()
	mark, err := tx.CreateBucketIfNotExists([]byte(markBucket))
	if err != nil {
		return err
	}
	leases, err := tx.CreateBucketIfNotExists([]byte(leasesBucket))
	if err != nil {
		return err
	}
	leases.FillPercent = fillPercent
	clock := binary.BigEndian.AppendUint64(nil, uint64(now))
	err = errors.Join(mark.SetSequence(uint64(tx.ID())), leases.Put([]byte(clockKey), clock),
		leases.SetSequence(s.sum+hashPair([]byte(clockKey), clock)))
	var key []byte // bbolt copies keys, but not values
	for i := 0; i < len(ids) && err == nil; i++ {
		key = ids[i].appendKey(key[:0])
		if l, ok := s.all[ids[i]]; ok {
			err = leases.Put(key, l.appendValue(nil))
		} else {
			err = leases.Delete(key)
		}
	}
	if err != nil {
		return err
	}
	b.empty = len(s.all) == 0
	return tx.Commit()
}

// commitEmpty makes the empty commit that updates the second meta page. The caller syncs it. It also turns on
// bbolt's own syncs, which are off while fill runs.
func (b *database) commitEmpty() error {
	tx, err := b.db.Begin(true)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	b.db.NoSync = true
	defer func() { b.db.NoSync = false }()
	return tx.Commit()
}

// catchPanic calls f, and turns a panic in bbolt, or a fault in its memory map, into an error.
func (b *database) catchPanic(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			b.panicked, err = true, fmt.Errorf("%w (%v)", errLeasesDamaged, p)
		}
	}()
	return f()
}

func (b *database) close() {
	switch {
	case b.db == nil:
	case b.panicked:
		go b.db.Close() // Close may never return
	default:
		_ = b.db.Close() // every commit was synced
	}
	_ = b.file.Close()
}

func hashPair(key, value []byte) uint64 {
	var d xxhash.Digest
	d.Reset()
	_, _ = d.Write(key)
	_, _ = d.Write(value)
	return d.Sum64()
}
