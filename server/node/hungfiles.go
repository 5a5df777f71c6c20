package node

import (
	"context"
	"fmt"
	"time"

	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/config/credentials"
)

// This file tells operators which file hangs. Package inflight keeps the rest of the node from waiting for it.

const (
	fileCheckInterval = time.Second
	fileLogInterval   = time.Minute
)

// watchFiles logs each access that hangs, again every fileLogInterval, and its end. When ctx is done, it also logs
// those that have only begun to hang, because they may keep the process from exiting.
func (n *node) watchFiles(ctx context.Context) {
	logged := map[inflight.Access]time.Time{}
	for {
		select {
		case <-time.After(fileCheckInterval):
			logged = n.logHungFiles(inflight.OlderThan(inflight.HungAfter), logged)
		case <-ctx.Done():
			n.logHungFiles(inflight.OlderThan(inflight.Patience), logged)
			return
		}
	}
}

// logHungFiles takes and returns when each hung access was last logged.
func (n *node) logHungFiles(hung []inflight.Waiting, before map[inflight.Access]time.Time) map[inflight.Access]time.Time {
	logged := map[inflight.Access]time.Time{}
	responding := map[string]bool{} // paths that hung before, and on which no access hangs now
	for access := range before {
		responding[access.Path] = true
	}
	for _, w := range hung {
		delete(responding, w.Path)
		at := before[w.Access]
		if time.Since(at) >= fileLogInterval {
			at = time.Now()
			n.log.Warn("a file is slow or hangs", "file", w.Path, "waited", w.Age.Round(time.Millisecond), "effect", w.Effect)
		}
		logged[w.Access] = at
	}
	for path := range responding {
		n.log.Info("a file responds again", "file", path)
	}
	return logged
}

// hungReads describes each hung read of a secret, ACCESS_FILE, certificate or key whose path is wanted.
func hungReads(wanted func(path string) bool) (texts []string) {
	for _, w := range inflight.OlderThan(inflight.HungAfter) {
		if w.Effect == credentials.HungReadEffect && wanted(w.Path) {
			texts = append(texts, fmt.Sprintf("reading %s has hung for %v", w.Path, w.Age.Round(time.Second)))
		}
	}
	return texts
}
