package statedir

import (
	"crypto/rand"
	"encoding/binary"
	"os"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"unsafe"

	"ticketing.example/internal/base/sys"
)

// After a crash, the server must pause only if a client may hold a lock. The disk cannot tell that without a sync before
// each first grant. So each shard keeps a flag in the *idle page*, a file that is mapped from tmpfs: it outlives the
// process, and a store into it never blocks. The next start skips the pause only if it finds every flag idle.
//
// Any doubt must give the pause, so zero means busy, and the page must provably be that of the last run:
//
//   - Its name has a random ID, which the file "run" stores, and the identity of the file "lock", so that a copy of the
//     directory does not find it. Each start deletes the old page before it grants a key.
//   - It has the tokens of the state's last write. Each start raises those, also one that keeps no page.
//
// The page has slots of one cache line, so that the loops share none. The first is an idleHeader, and each further one
// begins with the flag of a shard.

const (
	runFile  = "run"
	slotSize = 64
)

// idleHeader is in the machine's byte order, like the flags.
type idleHeader struct {
	tokens atomic.Uint64 // Plan.Tokens of the last write; 0 before the first
	void   atomic.Bool   // the flags may be wrong
}

// IdlePage is the idle page of a running server. The methods of a nil page do nothing.
type IdlePage struct {
	mapped []byte
	dir    *Dir
}

var runID = regexp.MustCompile(`^[A-Z2-7]+$`) // the alphabet of rand.Text

// idlePagePath returns the path of the page that the file "run" names, or "".
func (d *Dir) idlePagePath() string {
	if d.RuntimeDir == "" {
		return ""
	}
	id, err := os.ReadFile(d.file(runFile))
	if err != nil || !runID.Match(id) {
		return ""
	}
	lock, err := sys.FileID(d.lock)
	if err != nil {
		return ""
	}
	return filepath.Join(d.RuntimeDir, "ticketing-"+string(id)+"-"+lock)
}

// WasIdle reports whether the server that wrote p certainly held no key when it ended.
func (d *Dir) WasIdle(p Plan) bool {
	page, err := sys.ReadPage(d.idlePagePath())
	if err != nil || len(page) <= slotSize || len(page)%slotSize != 0 {
		return false
	}
	tokens := binary.NativeEndian.Uint64(page)
	isVoid := binary.NativeEndian.Uint32(page[unsafe.Offsetof(idleHeader{}.void):]) != 0
	if tokens == 0 || tokens != p.Tokens || isVoid {
		return false
	}
	for slot := slotSize; slot < len(page); slot += slotSize {
		if binary.NativeEndian.Uint32(page[slot:]) != 1 {
			return false
		}
	}
	return true
}

// NewIdlePage replaces the last server's page with one whose flags are busy. It returns nil without a RuntimeDir. After
// an error, the server runs without a page.
func (d *Dir) NewIdlePage(shards int) (*IdlePage, error) {
	d.removeIdlePage()
	if d.RuntimeDir == "" {
		return nil, nil
	}
	// The ID needs no sync, because a power cut also loses the page.
	if err := os.WriteFile(d.file(runFile), []byte(rand.Text()), 0o600); err != nil {
		return nil, err
	}
	mapped, err := sys.CreatePage(d.idlePagePath(), (1+shards)*slotSize)
	if err != nil {
		return nil, err
	}
	return &IdlePage{mapped, d}, nil
}

func (d *Dir) removeIdlePage() {
	_ = os.Remove(d.idlePagePath()) // if it stays, its tokens are outdated
	_ = os.Remove(d.file(runFile))
}

func (p *IdlePage) header() *idleHeader { return (*idleHeader)(unsafe.Pointer(&p.mapped[0])) }

// Flag returns a shard's flag, which is true while it is idle.
func (p *IdlePage) Flag(shard int) *atomic.Bool {
	if p == nil {
		return nil
	}
	return (*atomic.Bool)(unsafe.Pointer(&p.mapped[(1+shard)*slotSize]))
}

// Written records that the state now has this plan.
func (p *IdlePage) Written(plan Plan) {
	if p != nil {
		p.header().tokens.Store(plan.Tokens)
	}
}

// Void makes the next start distrust the flags. Any goroutine may call it.
func (p *IdlePage) Void() {
	if p != nil {
		p.header().void.Store(true)
	}
}

// Remove deletes the page at a planned stop. Nothing may use it or its flags afterwards.
func (p *IdlePage) Remove() {
	if p != nil {
		p.dir.removeIdlePage()
		_ = sys.UnmapPage(p.mapped) // fails only for a wrong range
	}
}
