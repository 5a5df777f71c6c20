package statedir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"runtime/debug"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"ticketing.example/cluster/replica"
)

// The file "leases" is a bbolt database with one bucket. Numbers are big-endian:
//
//	token(8) keys → expires(8) terms   a stored lease
//	0x00          → now(8)             the server's clock at the last write; both in nanoseconds
//
// bbolt has no checksum of its data, so the bucket's sequence is the sum of the hashes of all pairs.
var bucketName = []byte("leases")

const clockKey = "\x00"

// Lease is the new state of a hold that is stored with its key.
type Lease struct {
	Key     []byte // or a key set
	Token   uint64
	Expires time.Duration // on the clock that Update is given; 0: it is no longer stored
	replica.Terms
}

// leases is the database of a running server.
type leases struct {
	db        *bolt.DB          // nil before the first write, and after a failed one
	unwritten map[string][]byte // changes of pairs; nil deletes one
	begun     bool              // the leases of the last server are replaced
	some      bool              // the file has leases
}

func (l *leases) note(changes []Lease) {
	if l.unwritten == nil {
		l.unwritten = map[string][]byte{}
	}
	for _, c := range changes {
		var value []byte
		if c.Expires != 0 {
			value = replica.AppendTerms(binary.BigEndian.AppendUint64(nil, uint64(c.Expires)), &c.Terms)
		}
		l.unwritten[string(append(binary.BigEndian.AppendUint64(nil, c.Token), c.Key...))] = value
	}
}

// write commits what was noted. After an error, the next call tries it again.
func (l *leases) write(path string, now time.Duration) (err error) {
	if l.begun && !l.some && len(l.unwritten) == 0 {
		return nil
	}
	if l.db == nil {
		// Without a stored list of free pages, a commit does not grow with their number. On Linux,
		// the commit's own sync covers a new file size.
		options := bolt.Options{Timeout: readerPatience, NoFreelistSync: true, FreelistType: bolt.FreelistMapType, NoGrowSync: true}
		if l.db, err = bolt.Open(path, 0o600, &options); err != nil {
			return err
		}
	}
	l.unwritten[clockKey] = binary.BigEndian.AppendUint64(nil, uint64(now))
	if err := l.db.Update(l.apply); err != nil {
		return errors.Join(err, l.close()) // only the file knows whether that commit stands
	}
	l.unwritten, l.begun = nil, true
	return nil
}

// readerPatience is how long a starting server waits for a Check that reads the database.
const readerPatience = 30 * time.Second

func (l *leases) apply(tx *bolt.Tx) error {
	if !l.begun && tx.Bucket(bucketName) != nil {
		if err := tx.DeleteBucket(bucketName); err != nil {
			return err
		}
	}
	b, err := tx.CreateBucketIfNotExists(bucketName)
	if err != nil {
		return err
	}
	sum := b.Sequence()
	for _, name := range slices.Sorted(maps.Keys(l.unwritten)) { // in any other order, a large transaction takes quadratic time
		key, value := []byte(name), l.unwritten[name]
		if sum += hashPair(key, value) - hashPair(key, b.Get(key)); value == nil {
			err = b.Delete(key)
		} else {
			err = b.Put(key, value)
		}
		if err != nil {
			return err
		}
	}
	l.some = sum != hashPair([]byte(clockKey), l.unwritten[clockKey])
	return b.SetSequence(sum)
}

func hashPair(key, value []byte) uint64 {
	if value == nil {
		return 0
	}
	return xxhash.Sum64(slices.Concat(key, value))
}

func (l *leases) close() error {
	db := l.db
	if l.db = nil; db == nil {
		return nil
	}
	return db.Close()
}

// readLeases calls restore for each lease that had not expired at the last write.
func readLeases(path string, restore func(Lock)) error {
	locks, err := loadLeases(path)
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return errInUse
	case errors.Is(err, fs.ErrPermission):
		return err
	case err != nil:
		return fmt.Errorf("%w (%v)", errLeasesDamaged, err)
	}
	for _, l := range locks {
		restore(l)
	}
	return nil
}

func loadLeases(path string) (locks []Lock, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { // bbolt trusts its pages
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	db, err := bolt.Open(path, 0, &bolt.Options{ReadOnly: true, Timeout: time.Millisecond})
	if err != nil {
		return nil, err
	}
	defer db.Close()
	err = db.View(func(tx *bolt.Tx) error {
		b := tx.Bucket(bucketName)
		if b == nil {
			return bolterrors.ErrBucketNotFound
		}
		locks, err = parseLeases(b)
		return err
	})
	return locks, err
}

func parseLeases(b *bolt.Bucket) (locks []Lock, err error) {
	var parser replica.Parser
	c := b.Cursor()
	key, value := c.First()
	if string(key) != clockKey || len(value) != 8 {
		return nil, errors.New("no clock")
	}
	now, sum := time.Duration(binary.BigEndian.Uint64(value)), hashPair(key, value)
	for key, value = c.Next(); key != nil; key, value = c.Next() {
		terms, rest, ok := parser.Terms(value[min(8, len(value)):])
		if !ok || len(rest) != 0 || len(key) <= 8 || !terms.Allow(key[8:]) {
			return nil, errors.New("invalid lease")
		}
		sum += hashPair(key, value)
		if left := time.Duration(binary.BigEndian.Uint64(value)) - now; left > 0 {
			seconds := uint32((left + time.Second - 1) / time.Second)
			locks = append(locks, Lock{Key: slices.Clone(key[8:]), Token: binary.BigEndian.Uint64(key), Lease: seconds, Terms: terms, Stored: true})
		}
	}
	if sum != b.Sequence() {
		return nil, bolterrors.ErrChecksum
	}
	return locks, nil
}
