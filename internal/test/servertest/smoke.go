package servertest

import "flag"

// SmokeRun reports whether benchmarks run only to show that they work, as in make test-all.
func SmokeRun() bool { return flag.Lookup("test.benchtime").Value.String() == "1x" }
