package client

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"

	"ticketing.example/codec"
)

// What the answer to a session's hello says of its server (§7).
const (
	levelUnknown int32 = iota
	levelBasic
	levelExtended
)

// defaultName is "host program[pid]", cut to fit.
func defaultName(program string) string {
	host, _ := os.Hostname()
	if program == "" && len(os.Args) > 0 {
		program = filepath.Base(os.Args[0])
	}
	clip := func(s string) string {
		return strings.ToValidUTF8(s[:min(len(s), 40)], "")
	}
	name := fmt.Sprintf("%s %s[%d]", clip(host), clip(program), os.Getpid())
	return strings.Join(strings.FieldsFunc(name, unicode.IsControl), "")
}

func checkName(name string) error {
	if !codec.CheckName(name) {
		return fmt.Errorf("name %.100q must be 0..%d bytes of UTF-8 without control characters", name, codec.MaxName)
	}
	return nil
}

// appendHello makes name that of the acquires behind it, unless it is already.
func (s *session) appendHello(out []byte, name string) []byte {
	if name = cmp.Or(name, s.c.name); name == s.name {
		return out
	}
	s.name = name
	return codec.AppendHello(out, s.c.id, name)
}

// matchHello takes H, or the N of a server without protocol extensions.
func (s *session) matchHello(reply *codec.Reply) {
	if s.level.Load() != levelUnknown {
		return
	}
	level := levelBasic
	if reply.Op == codec.OpWelcome {
		level, s.extends = levelExtended, reply.Token > 0
		s.c.maxHold.Store(int64(cmp.Or(time.Duration(reply.Token)*time.Second, noMaxHold)))
		s.c.maxHoldStale.Store(false)
	}
	s.c.welcomed.Store(level == levelExtended)
	s.level.Store(level)
	s.wakeWriter()
}

// awaitsHelloLocked reports whether the queue must wait for the answer to the hello of s. If
// that does not come in time, the session is replaced.
func (c *Client) awaitsHelloLocked(s *session) bool {
	if s.level.Load() != levelUnknown {
		return false
	}
	depends := func(k *call) bool { return k != nil && (k.needsExtensions || k.kind == kindExtend) }
	if !slices.ContainsFunc(c.queue.releases.items, depends) && !slices.ContainsFunc(c.queue.acquires.items, depends) {
		return false
	}
	if !s.helloWatched {
		s.helloWatched = true
		c.wg.Go(func() {
			select {
			case <-s.stop:
			case <-time.After(c.patience(s.addr, helloLimit)):
				if s.level.Load() == levelUnknown {
					c.withdraw(s, errSilent)
					s.killIfIdle(errSilent)
				}
			}
		})
	}
	return true
}

// unsupported returns why the session's server cannot execute k, or nil.
func (s *session) unsupported(k *call) error {
	switch extended := s.level.Load() == levelExtended; {
	case k.needsExtensions && !extended:
		return ErrUnsupported
	case k.kind == kindExtend && extended && !s.extends: // its N would read as a lost key
		return ErrNoExtensions
	}
	return nil
}
