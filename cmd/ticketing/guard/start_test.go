package guard

import (
	"context"
	"os"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"ticketing.example/internal/test/servertest"
)

// waitTimeout bounds every wait for an expected event. No test depends on how long anything takes.
const waitTimeout = servertest.Timeout

// Exit codes of ticketing lock; docs/reference/cli.md lists them.
const (
	exitLeaseExpired = 15
	exitOverran      = 124
	exitSignal       = 128
)

// TestMain has PATH lead to the program, which is built, and to this test binary as probe, a
// command for ticketing lock to run. The guard of a probe is this test binary too.
func TestMain(m *testing.M) {
	testscript.Main(tests{m}, map[string]func(){"probe": probe, guardName: func() {
		if err := Main(context.Background(), os.Args[1:], func(error) {}, nil); err != nil {
			panic(err)
		}
	}})
}

type tests struct{ *testing.M }

func (t tests) Run() int {
	servertest.RestoreSignals()
	servertest.SetParallelism(16)
	servertest.AddToPath()
	return t.M.Run()
}

// writeFile writes a file that only its owner may read.
func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
