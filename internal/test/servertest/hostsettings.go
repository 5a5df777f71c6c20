package servertest

import "os"

// HostDirVariable names the directory that the program reads in place of /etc/ticketing-cli. It is empty in tests,
// so that none reaches the cluster that the developer's host names.
const HostDirVariable = "TEST_TICKETING_HOST_DIR"

// This covers the commands that inherit a test's environment; [Environ] covers the others. A given value stays,
// because a test binary may itself run as the program.
func init() { os.Setenv(HostDirVariable, os.Getenv(HostDirVariable)) }
