package servertest

import "os"

// HostDirVariable names the directory that the program reads in place of /etc/ticketing-cli. It is empty in tests,
// so that none reaches the cluster that the developer's host names.
const HostDirVariable = "TEST_TICKETING_HOST_DIR"

// This covers the programs that inherit a test's environment; [Environ] covers the others. If HostDirVariable is
// given, a test has started this test binary as the program, and has chosen its variables.
func init() {
	if _, given := os.LookupEnv(HostDirVariable); given {
		return
	}
	os.Setenv(HostDirVariable, "")
	for _, name := range []string{
		"TICKETING_ADDR", "AUTH_SECRET", "AUTH_SECRET_FILE", "TICKETING_TLS_CA", "TICKETING_TLS_CERT", "TICKETING_TLS_KEY",
	} {
		os.Unsetenv(name)
	}
}
