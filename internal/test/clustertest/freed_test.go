package clustertest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

// A bulk free reaches the history and HISTORY_LOG in full, even with more keys than the history's rings and the log's
// queue hold.
func TestEveryFreedKeyIsRecorded(t *testing.T) {
	t.Parallel()
	const sets, size, callers = 1200, 10, 20
	file := filepath.Join(t.TempDir(), "history")
	s := servertest.Start(t, "LOOPS=4", "HISTORY_LOG="+file)
	locks, _ := newOddlyNamedClient(t, s.Client)
	var acquiring sync.WaitGroup
	for first := range callers {
		acquiring.Go(func() {
			for set := first; set < sets; set += callers {
				keys := make([]string, size)
				for i := range keys {
					keys[i] = fmt.Sprintf("job/%0100d", set*size+i)
				}
				if _, err := locks.AcquireSet(t.Context(), keys, 0, client.Lease(250*time.Second)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	acquiring.Wait()
	awaitCommandOutput(t, s, "keys free --prefix=job/ --yes", fmt.Sprintf("freed: %d of %[1]d", sets))
	if out, _ := servertest.Output(t, "history", "--limit=1", "--admin-addr="+s.Admin); !strings.HasPrefix(out, fmt.Sprintf("events: %d,", sets*size)) {
		t.Errorf("history:\n%s", out)
	}
	var logged int
	if !servertest.Until(func() bool {
		lines, _ := os.ReadFile(file)
		logged = strings.Count(string(lines), `"ended":"freed"`)
		return logged == sets*size || t.Failed()
	}) {
		t.Errorf("HISTORY_LOG has %d of %d keys", logged, sets*size)
	}
}

func TestFreedKeyOfUnknownHoldersIsRecorded(t *testing.T) {
	t.Parallel()
	s := servertest.Start(t, "STATE_DIR="+t.TempDir())
	servertest.Run(t, 0, "acquire", "other", "--lease=250s", "--addr="+s.Client)
	s.CrashHost()
	s = s.Restart()
	locks, _ := newOddlyNamedClient(t, s.Client)
	go locks.Acquire(t.Context(), "k", 0, client.Wait(250*time.Second))
	awaitCommandOutput(t, s, "keys free k", "freed k; .* an unknown client")
	awaitCommandOutput(t, s, "history k", `freed +exclusive +unknown\n`)
}
