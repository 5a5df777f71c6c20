package chaos

import (
	"os"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

func TestMain(m *testing.M) {
	Inside()
	need.SlowPackage()
	os.Exit(m.Run())
}

// needSpace skips a test where namespaces cannot be made.
func needSpace(t *testing.T) {
	t.Helper()
	need.Require(t, Missing())
}

// apart runs the test again in namespaces of its own, and reports whether this
// is there.
func apart(t *testing.T) bool {
	t.Helper()
	needSpace(t)
	return servertest.Isolate(t)
}
