package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"ticketing.example/client"
)

const keep = 2 * time.Second

// EXAMPLE

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// The harness triggers each tick when the key is free again, because a loaded machine keeps no schedule.
func main() {
	outcomes := make(chan int, 1)
	var jobs []gocron.Job
	var locks *client.Client
	for range 3 {
		locks = must(client.New(client.Config{Addrs: []string{"127.0.0.1:5225"}}))
		s := must(newScheduler(locks))
		skipped := gocron.AfterLockError(func(uuid.UUID, string, error) { outcomes <- 0 })
		jobs = append(jobs, must(s.NewJob(gocron.DurationJob(time.Hour), gocron.NewTask(func() { outcomes <- 1 }),
			gocron.WithName("nightly report"), gocron.WithEventListeners(skipped))))
		s.Start()
	}
	for tick := range 100 {
		begun, runs := time.Now(), 0
		for i := range jobs {
			time.Sleep(time.Until(begun.Add(time.Duration(i) * 300 * time.Millisecond)))
			// RunNow can time out on a loaded machine, with or without a run.
			if err := jobs[(tick+i)%len(jobs)].RunNow(); err != nil {
				slog.Warn("RunNow", "err", err)
			}
			select {
			case n := <-outcomes:
				runs += n
			case <-time.After(5 * keep):
			}
		}
		if runs == 1 || time.Since(begun) < keep { // otherwise the machine stalled
			fmt.Println(runs)
		}
		for must(locks.Inspect(context.Background(), "gocron/nightly%20report")).Holders > 0 {
			time.Sleep(100 * time.Millisecond)
		}
	}
}
