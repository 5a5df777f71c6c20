//go:build linux && portable

package whole

import (
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"ticketing.example/internal/config/access"
)

// The users of a mix that has any. Only tightUser may have few connections.
const (
	tightUser = "tight"
	otherUser = "other"
	floodUser = "flood"
)

// accessFile is the state of ACCESS_FILE.
type accessFile struct {
	revision  int          // each has other prefixes with quotas, so that shards count again
	rotations atomic.Int32 // how often the secret of otherUser has changed
	policy    atomic.Pointer[access.Policy]
}

// secret returns the present secret of a user; empty without users.
func (w *world) secret(user string) string {
	switch {
	case !w.users:
		return ""
	case user == otherUser:
		return fmt.Sprint("secret-of-the-team-other-", w.access.rotations.Load())
	}
	return "secret-of-the-team-" + user
}

// writeAccess writes and loads the next revision.
func (w *world) writeAccess() {
	if !w.users {
		return
	}
	w.access.revision++
	text := fmt.Sprintf("[quotas.\"shared/\"]\nholds = %d\nwaiters = %d\n[quotas.\"own/\"]\nholds = 10000\n[quotas.\"unused%d/\"]\nholds = 1\n",
		w.holds, w.waiters, w.access.revision)
	for user, connections := range map[string]int{tightUser: w.connections, otherUser: 300, floodUser: 3000} {
		must(os.WriteFile(filepath.Join(w.dir, user), []byte(w.secret(user)+"\n"), 0o600))
		text += fmt.Sprintf("[users.%s]\nsecret_file = %[1]q\nprefixes = [\"shared/\", \"own/\", \"flood/\"]\nmax_connections = %d\n", user, connections)
	}
	file := access.File{Path: filepath.Join(w.dir, "access.toml")}
	must(os.WriteFile(file.Path, []byte(text), 0o600))
	policy, err := file.Load(nil)
	must(err)
	w.access.policy.Store(policy)
}

// reload gives all nodes the next revision, as server/node does.
func (w *world) reload() {
	w.writeAccess()
	for _, n := range w.members {
		if p := n.process.Load(); p != nil {
			_ = p.srv.SetAccess(w.access.policy.Load()) // the server may be stopping
			if p.gateway != nil {
				p.gateway.SetAccess(nil, w.access.policy.Load())
			}
		}
	}
}
