package statedir

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"runtime/debug"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"ticketing.example/cluster/replica"
)

// The file "leases" is a bbolt database with the bucket "leases". Numbers are big-endian:
//
//	token(8) keys → expires(8) terms   a stored lease
//	0x00          → now(8)             the server's clock at the last write; both in nanoseconds
//
// bbolt has no checksum of its data, so the bucket's sequence is the sum of the hashes of all pairs.
var bucketName = []byte("leases")

// A transaction keeps several copies of its pairs in memory. So a start with more than stageSize leases
// writes them in parts, to a bucket inside "staging", which no reader looks at, and moves that into place.
var (
	stagingName = []byte("staging")
	stageSize   = 16384 // tests lower it
)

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
	db        *bolt.DB // nil before the first write, and after a failed one
	unwritten []Lease  // one change for each hold, in the order of the database: any other takes quadratic time
	begun     bool     // the leases of the last server are replaced
	some      bool     // the file has leases
}

// note adds to the unwritten changes. Of several changes of one hold, the last counts.
func (l *leases) note(changes []Lease) {
	if len(l.unwritten) > 0 {
		changes = slices.Concat(l.unwritten, changes)
	}
	compare := func(i, j int) int {
		if a, b := changes[i].Token, changes[j].Token; a != b {
			return cmp.Compare(a, b)
		}
		return bytes.Compare(changes[i].Key, changes[j].Key)
	}
	order := make([]int, len(changes))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int { return cmp.Or(compare(i, j), j-i) }) // the last change first
	order = slices.CompactFunc(order, func(i, j int) bool { return compare(i, j) == 0 })
	l.unwritten = make([]Lease, len(order))
	for to, from := range order {
		l.unwritten[to] = changes[from]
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
	if err := l.commit(now); err != nil {
		return errors.Join(err, l.close()) // only the file knows whether that commit stands
	}
	l.unwritten, l.begun = nil, true
	return nil
}

// readerPatience is how long a starting server waits for a Check that reads the database.
const readerPatience = 30 * time.Second

// commit writes the changes. They all take effect in its last transaction.
func (l *leases) commit(now time.Duration) error {
	rest, staged := l.unwritten, false
	for ; !l.begun && len(rest) > stageSize; rest, staged = rest[stageSize:], true {
		if err := l.db.Update(func(tx *bolt.Tx) error { return stage(tx, rest[:stageSize], !staged) }); err != nil {
			return err
		}
	}
	return l.db.Update(func(tx *bolt.Tx) error {
		if !l.begun {
			if err := replaceLeases(tx, staged); err != nil {
				return err
			}
		}
		b, err := tx.CreateBucketIfNotExists(bucketName)
		if err != nil {
			return err
		}
		clock := binary.BigEndian.AppendUint64(nil, uint64(now))
		err = cmp.Or(setPair(b, []byte(clockKey), clock), apply(b, rest))
		l.some = b.Sequence() != hashPair([]byte(clockKey), clock)
		return err
	})
}

// stage adds to the staged leases. The first part drops what an interrupted start has left there.
func stage(tx *bolt.Tx, part []Lease, first bool) error {
	if first {
		if err := dropBucket(tx, stagingName); err != nil {
			return err
		}
	}
	b, err := tx.CreateBucketIfNotExists(stagingName)
	if err == nil {
		b, err = b.CreateBucketIfNotExists(bucketName)
	}
	if err != nil {
		return err
	}
	b.FillPercent = 1 // new leases have higher tokens, so none goes between these
	return apply(b, part)
}

// replaceLeases drops the leases of the last server, and puts the staged ones in their place.
func replaceLeases(tx *bolt.Tx, staged bool) error {
	err := dropBucket(tx, bucketName)
	if err == nil && staged {
		err = tx.MoveBucket(bucketName, tx.Bucket(stagingName), nil)
	}
	if err != nil {
		return err
	}
	return dropBucket(tx, stagingName)
}

func dropBucket(tx *bolt.Tx, name []byte) error {
	if tx.Bucket(name) == nil {
		return nil
	}
	return tx.DeleteBucket(name)
}

func apply(b *bolt.Bucket, changes []Lease) error {
	var key []byte // bbolt copies keys, but not values
	for _, c := range changes {
		var value []byte
		if c.Expires != 0 {
			value = replica.AppendTerms(binary.BigEndian.AppendUint64(nil, uint64(c.Expires)), &c.Terms)
		}
		key = append(binary.BigEndian.AppendUint64(key[:0], c.Token), c.Key...)
		if err := setPair(b, key, value); err != nil {
			return err
		}
	}
	return nil
}

// setPair changes a pair and the checksum. A nil value deletes it.
func setPair(b *bolt.Bucket, key, value []byte) error {
	if err := b.SetSequence(b.Sequence() + hashPair(key, value) - hashPair(key, b.Get(key))); err != nil {
		return err
	}
	if value == nil {
		return b.Delete(key)
	}
	return b.Put(key, value)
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
