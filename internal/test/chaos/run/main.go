// Command run injects faults into a cluster under load and checks what its clients saw.
// With -broken it does one run for each planted bug. `make chaos` and `make chaos-broken` call it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"ticketing.example/internal/test/chaos"
	"ticketing.example/internal/test/servertest"
)

func main() {
	chaos.Inside()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("chaos", flag.ExitOnError)
	duration := flags.Duration("for", 5*time.Minute, "test duration")
	seed := flags.Uint64("seed", rand.Uint64N(1e6), "random seed")
	binary := flags.String("binary", "", "the server; empty: built from this tree")
	dir := flags.String("dir", "", "output directory; empty: the temporary directory")
	only := flags.String("only", "", "faults, separated by commas; empty: all of "+strings.Join(chaos.Faults(), ", "))
	single := flags.Bool("single", false, "one server and no cluster")
	quiet := flags.Bool("quiet", false, "no load; with -single, kill the server while it is nearly idle")
	broken := flags.Bool("broken", false, "plant each known bug and require that it is detected")
	mistake := flags.String("mistake", "", "only planted bugs whose name contains this")
	keep := flags.Bool("keep", false, "keep history and logs when nothing was found, too")
	flags.Parse(args)
	if err := chaos.Missing(); err != nil {
		return err
	}
	made, err := os.MkdirTemp(*dir, "ticketing-chaos-")
	if err != nil {
		return err
	}
	if *binary == "" && !*broken {
		if *binary, err = servertest.Build(); err != nil {
			return err
		}
	}
	var names []string
	if *only != "" {
		names = strings.Split(*only, ",")
	}
	cfg := chaos.Config{Binary: *binary, Dir: made, Duration: *duration, Seed: *seed, Single: *single, Quiet: *quiet, Only: names}
	if *broken {
		return errors.Join(chaos.FindMistakes(ctx, cfg, *mistake, os.Stdout), os.RemoveAll(made))
	}
	err = chaos.Enter(ctx, cfg, os.Stdout)
	switch {
	case errors.Is(err, chaos.ErrFound): // the run has printed where its history and logs are
		return err
	case err != nil:
		return fmt.Errorf("%w; logs are in %s", err, made)
	case *keep:
		return nil
	}
	return os.RemoveAll(made)
}
