package release

import (
	"os"
	"testing"
)

// TestMain keeps the variables of a real cluster, and of the caller's repository, from the programs that the tests start.
func TestMain(m *testing.M) {
	for _, name := range []string{
		"TICKETING_ADDR", "AUTH_SECRET", "AUTH_SECRET_FILE", "TICKETING_TLS_CA", "TICKETING_TLS_CERT", "TICKETING_TLS_KEY",
	} {
		os.Unsetenv(name)
	}
	// A hook or rebase --exec sets these. Tests would then commit and tag there, and not in their own repositories.
	for _, name := range []string{"GIT_DIR", "GIT_COMMON_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_OBJECT_DIRECTORY"} {
		os.Unsetenv(name)
	}
	m.Run()
}
