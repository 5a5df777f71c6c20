//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"ticketing.example/cmd/ticketing/conform"
)

// conformCmd runs the conformance suite (cmd/ticketing/conform) against a client library. The library's author
// supplies a driver, a program that makes the client's calls.
type conformCmd struct {
	Command []string `arg:"" optional:"" passthrough:"partial" help:"Client driver and its arguments: -- DRIVER ARG..."`
	Core    bool     `help:"Only the cases that every client must pass."`
	Case    []string `placeholder:"NUMBER" help:"Only this case. May be repeated."`
	List    bool     `help:"List the cases without running them."`
	AtOnce  int      `default:"8" placeholder:"N" help:"Drivers to run in parallel."`
}

// Help is shown by --help.
func (*conformCmd) Help() string {
	return "ticketing conform [flags] -- DRIVER ARG...\n\n" +
		"Tests a client in any language against the rules of docs/reference/client-rules.md. DRIVER is a program that makes the client's calls; docs/guide/write-a-client.md describes it."
}

// Run prints a line for each case, and details for each failure.
func (c *conformCmd) Run(ctx context.Context, p *process) error {
	if c.AtOnce < 1 {
		return settingFailed(fmt.Errorf("--at-once is %d, must be at least 1", c.AtOnce))
	}
	cases := conform.Cases()
	if c.Core {
		cases = slices.DeleteFunc(cases, func(one conform.Case) bool { return !one.Core })
	}
	cases, err := conform.ParseNumbers(c.Case, cases)
	if err != nil {
		return settingFailed(err)
	}
	if c.List {
		for _, one := range cases {
			fmt.Fprintf(p.stdout, "%3d  %s (%s)\n     %s\n", one.Number, one.Name, one.Rule, one.Why)
		}
		return nil
	}
	argv := c.Command
	if len(argv) > 0 && argv[0] == "--" {
		argv = argv[1:]
	}
	if len(argv) == 0 {
		return settingFailed(errors.New("no driver: give it behind two dashes, as in ticketing conform -- ./driver"))
	}
	var passed, failed, skipped int
	err = conform.Run(ctx, argv, cases, conform.Options{Parallelism: c.AtOnce, Retry: true}, func(o conform.Outcome) {
		switch {
		case o.Err != nil:
			failed++
		case o.Skipped != "":
			skipped++
		default:
			passed++
		}
		printOutcome(p.stdout, o)
	})
	if err != nil {
		return err
	}
	fmt.Fprintf(p.stdout, "%d passed, %d failed, %d not supported\n", passed, failed, skipped)
	if failed > 0 {
		return silentExit(exitFailure)
	}
	return nil
}

func printOutcome(w io.Writer, o conform.Outcome) {
	for _, err := range o.Retried {
		fmt.Fprintf(w, "retry %2d  %s: %v\n", o.Number, o.Name, err)
	}
	switch {
	case o.Err != nil:
		fmt.Fprintf(w, "FAIL %3d  %s (%s)\n          %s\n          %s\n", o.Number, o.Name, o.Rule, o.Why, o.Err)
		for _, line := range o.Transcript {
			fmt.Fprintf(w, "            %s\n", line)
		}
	case o.Skipped != "":
		fmt.Fprintf(w, "skip %3d  %s: the driver does not support %s\n", o.Number, o.Name, o.Skipped)
	default:
		fmt.Fprintf(w, "ok   %3d  %s (%.1f s)\n", o.Number, o.Name, o.Took.Seconds())
	}
}
