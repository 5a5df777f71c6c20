package servertest

import (
	"errors"
	"flag"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"

	"ticketing.example/internal/base/signals"
)

// SetParallelism is for TestMain: it sets how many parallel tests run at once, unless -parallel is
// given. Go's default is one per CPU, which is too few for tests that mostly wait for a server.
func SetParallelism(tests int) {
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

// AddToPath is for TestMain: it builds the program and puts it on PATH as ticketing.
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

// RestoreSignals gives child processes the default disposition of terminating signals. Under
// `nohup make test`, they would otherwise ignore SIGHUP.
func RestoreSignals() {
	for _, s := range signals.Terminating {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s) // exec resets a caught signal to its default, but keeps an ignored one
		}
	}
}
