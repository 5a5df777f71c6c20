package inflight

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// HungAfter is the age at which an access is reported to operators.
const HungAfter = 2 * time.Second

// Access is a use of a file or directory.
type Access struct {
	Path   string
	Effect string // what follows for the node while it lasts, as a clause
}

// Waiting is an access that has not finished.
type Waiting struct {
	Access
	Age time.Duration
}

// accesses has the start of each access in flight. Like the threads that they occupy, they belong to the process.
var accesses sync.Map // *Access -> time.Time

// Begin records an access until end is called.
func Begin(path, effect string) (end func()) {
	access := &Access{path, effect}
	accesses.Store(access, time.Now())
	return func() { accesses.Delete(access) }
}

// OlderThan returns the accesses that have been in flight for at least age, sorted by path. Of equal ones, it
// returns the oldest.
func OlderThan(age time.Duration) (all []Waiting) {
	accesses.Range(func(access, began any) bool {
		if waited := time.Since(began.(time.Time)); waited >= age {
			all = append(all, Waiting{*access.(*Access), waited})
		}
		return true
	})
	slices.SortFunc(all, func(a, b Waiting) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Effect, b.Effect), cmp.Compare(b.Age, a.Age))
	})
	return slices.CompactFunc(all, func(a, b Waiting) bool { return a.Access == b.Access })
}
