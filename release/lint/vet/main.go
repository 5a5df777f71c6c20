// Command vet type-checks packages and runs the analyzers of go vet on them, from source alone. For another
// GOOS that takes a fraction of the time of go vet, which first compiles all dependencies.
package main

import (
	"slices"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/multichecker"
	"golang.org/x/tools/go/analysis/suite/vet"
)

func main() {
	// x/tools has these two, but our Go's vet does not, so they would report only for other systems.
	isNewerThanGo := func(a *analysis.Analyzer) bool { return a.Name == "scannererr" || a.Name == "sqlrowserr" }
	multichecker.Main(slices.DeleteFunc(vet.Suite, isNewerThanGo)...)
}
