package servertest

import (
	"errors"
	"flag"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"

	"ticketing.example/internal/signals"
)

// Together is for TestMain: so many parallel tests run at once unless the command line
// says how many. By default there are as many as processors, and tests that run a server
// mostly wait.
func Together(tests int) {
	flag.Parse()
	chosen := false
	flag.Visit(func(f *flag.Flag) { chosen = chosen || f.Name == "test.parallel" })
	if chosen {
		return
	}
	if err := flag.Set("test.parallel", strconv.Itoa(tests)); err != nil {
		panic(err)
	}
}

// AddToPath is for TestMain: PATH leads to the program from then on, under the name
// ticketing. The program is built if it is not there yet.
func AddToPath() {
	program, err := Build()
	if err != nil {
		panic(err)
	}
	dir := program + "-path"
	_ = os.MkdirAll(dir, 0o755)
	if err := os.Symlink(program, filepath.Join(dir, "ticketing")); err != nil && !errors.Is(err, fs.ErrExist) {
		panic(err)
	}
	os.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

// RestoreSignals has new processes get all signals as a shell leaves them. After nohup make
// test, they would ignore SIGHUP otherwise.
func RestoreSignals() {
	for _, s := range signals.Ending {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s) // what is caught here is neither caught nor ignored in a new process
		}
	}
}
