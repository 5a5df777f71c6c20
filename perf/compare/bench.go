package main

import (
	"fmt"
	"os"
	"os/exec"
)

// measureBench compares the CPU of `ticketing bench`, start and exit included, with that of the server it loads.
func measureBench(o *options, out *figures) error {
	return o.withRig(func(r *rig) error {
		p, err := ticketing(1).start(r)
		if err != nil {
			return err
		}
		before := p.CPU()
		bench := exec.Command(o.binary, "bench", "--addr", p.Client, "--duration", (15 * o.slice).String(), "--warmup", "0s",
			"--connections", "16", "--pipeline", "64")
		bench.Stderr = os.Stderr
		if err := bench.Run(); err != nil {
			return fmt.Errorf("ticketing bench: %w", err)
		}
		own := bench.ProcessState.UserTime() + bench.ProcessState.SystemTime()
		out.note("CPU of ticketing bench relative to the server, 16×64", spreadOf(own.Seconds()/(p.CPU()-before).Seconds())).atMost(.8)
		return nil
	})
}
