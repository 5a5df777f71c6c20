package release

import (
	"os"
	"testing"
)

// TestMain keeps the variables of a real cluster from the programs that the tests start.
func TestMain(m *testing.M) {
	for _, name := range []string{
		"TICKETING_ADDR", "AUTH_SECRET", "AUTH_SECRET_FILE", "TICKETING_TLS_CA", "TICKETING_TLS_CERT", "TICKETING_TLS_KEY",
	} {
		os.Unsetenv(name)
	}
	m.Run()
}
