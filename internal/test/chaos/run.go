package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"ticketing.example/internal/test/chaos/history"
	"ticketing.example/internal/test/servertest"
)

// Config describes a run. It is passed as JSON to the process inside the namespaces.
type Config struct {
	Binary   string        // path of the server program
	Dir      string        // existing directory for disks, logs and the history
	Duration time.Duration // how long faults are injected; start-up and checks take extra time
	Seed     uint64        // fixes the random choices, but not the servers' timing
	Single   bool          // run a single node instead of a cluster
	Only     []string      // names of the faults to inject; empty means all
	Workers  int           // 0 means 48
	Quiet    bool          // run no workers at all; a single node then gets the crashFaults
	Clients  int           // 0 means 6
	Busy     bool          // the machine has other work, so timeouts are generous
}

const (
	// recoveryTimeout is how long a healed cluster may take to serve again. It covers
	// an election and a client's reconnect backoff.
	recoveryTimeout = 10 * time.Second
	// sweepTimeout is how soon every key must be free after load and faults have stopped.
	// It covers the longest lease in use, restarted, and an election.
	sweepTimeout = 3*time.Second + recoveryTimeout
	// callSlack is how far a call may overrun its limit because the machine is slow.
	callSlack = 3 * time.Second
)

// A run is the state of one chaos run.
type run struct {
	cfg     Config
	out     io.Writer
	clock   clock
	cluster *cluster
	watch   *watch
	load    *load
	nemesis *nemesis
	probe   *worker // tests availability, from an address that no fault affects

	mu     sync.Mutex // guards out
	report Report
}

func signalContext() (context.Context, context.CancelFunc) {
	return signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
}

// run starts the cluster, injects faults and checks the history. It returns ErrFound if there are violations.
func (cfg *Config) run(ctx context.Context, out io.Writer) error {
	if cfg.Workers == 0 {
		cfg.Workers = 48
	}
	if cfg.Quiet {
		cfg.Workers = 0
	}
	if cfg.Clients == 0 {
		cfg.Clients = 6
	}
	r := &run{cfg: *cfg, out: out, clock: clock{time.Now()}}
	r.cluster = newCluster(cfg.Binary, cfg.Dir, bestDisk(cfg.Dir), cfg.Single)
	defer r.cluster.kill()
	r.watch = newWatch(r.cluster.nodes)
	r.watch.onChange = func(leader string, term uint64) { r.say("%s leads in term %d", leader, term) }
	if err := r.prepare(ctx); err != nil {
		return err
	}
	err := r.injectFaults(ctx)
	if err == nil {
		err = r.finish()
	}
	r.load.close()
	r.watch.end()
	if _, ok := errors.AsType[*servertest.StartError](err); ok { // the node had served before, so a fault caused this
		r.nemesis.problem("a server does not start again: %v", err)
		err = nil
	}
	if err != nil {
		return err
	}
	r.check()
	if err := r.report.write(r.cfg.Dir, r.load.history(), len(r.report.Violations) > 0); err != nil {
		return err
	}
	fmt.Fprint(r.out, &r.report)
	if len(r.report.Violations) > 0 {
		fmt.Fprintf(r.out, "history and logs are in %s; the seed was %d\n", r.cfg.Dir, r.cfg.Seed)
		return ErrFound
	}
	return nil
}

// say prints a line with the time since the run began.
func (r *run) say(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.out, "%7.1fs  %s\n", time.Since(r.clock.epoch).Seconds(), fmt.Sprintf(format, args...))
}

// prepare starts the servers, creates the clients, and waits for the first grant.
func (r *run) prepare(ctx context.Context) error {
	if err := r.cluster.net.load(); err != nil {
		return err
	}
	if !r.cfg.Single {
		if err := r.cluster.useDNS(); err != nil {
			return err
		}
	}
	if err := r.cluster.start(ctx); err != nil {
		return err
	}
	r.watch.start()
	log, err := os.Create(filepath.Join(r.cfg.Dir, "clients.log"))
	if err != nil {
		return err
	}
	r.load, err = newLoad(r.clock, r.cfg.Seed, r.cluster.clientAddrs(), r.cfg.Clients, r.cfg.Workers, log)
	if err != nil {
		return err
	}
	r.nemesis = newNemesis(r.cluster, r.watch, r.cfg.Seed, r.cfg.Clients, r.cfg.Only, r.say)
	if r.cfg.Single && r.cfg.Quiet {
		r.nemesis.deck = crashFaults
	}
	r.nemesis.busy, r.nemesis.grants = r.cfg.Busy, r.grants
	if r.probe, err = r.load.newProbe(r.cluster.clientAddrs()); err != nil {
		return err
	}
	return r.awaitService(ctx)
}

// injectFaults runs the load and the nemesis for cfg.Duration.
func (r *run) injectFaults(ctx context.Context) error {
	working, stop := context.WithCancel(context.Background())
	defer stop()
	r.load.start(working)
	r.say("%d workers over %d clients begin; seed %d", r.cfg.Workers, r.cfg.Clients, r.cfg.Seed)
	ctx, done := context.WithTimeout(ctx, r.cfg.Duration)
	defer done()
	progress := make(chan struct{})
	go func() {
		defer close(progress)
		r.progress(ctx)
	}()
	var err error
	for ctx.Err() == nil && err == nil {
		r.nemesis.sleep(ctx, r.nemesis.between(500*time.Millisecond, 1500*time.Millisecond))
		if ctx.Err() != nil {
			break
		}
		if err = r.nemesis.round(ctx); err == nil {
			err = r.awaitHealthy(context.WithoutCancel(ctx))
		}
	}
	done()
	<-progress
	stop()
	r.load.end()
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil
	}
	return err
}

// progress prints the call rate every 5 s.
func (r *run) progress(ctx context.Context) {
	const every = 5 * time.Second
	tick := time.NewTicker(every)
	defer tick.Stop()
	last := uint64(0)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		calls := r.load.calls()
		r.say("%d calls, %d/s, %d granted", calls, (calls-last)/uint64(every/time.Second), r.load.counts[history.Granted].Load())
		last = calls
	}
}

// awaitHealthy waits until the cluster serves, and then reconciles the running nodes with its members.
func (r *run) awaitHealthy(ctx context.Context) error {
	if err := r.awaitService(ctx); err != nil {
		return err
	}
	return r.nemesis.reconcile(ctx)
}

func (r *run) grants(ctx context.Context) bool {
	r.probe.probes++
	t := r.probe.acquire(ctx, fmt.Sprint("probe", r.probe.probes), 0, 5) // the lease outlasts a commit on slow disks
	if t != nil {
		r.probe.releaseTicket(ctx, t)
	}
	return t != nil
}

// awaitService waits until the healed cluster grants a key, and reports a problem if that
// takes too long. Meanwhile it restarts servers that have exited.
func (r *run) awaitService(ctx context.Context) error {
	from := time.Now()
	most := r.nemesis.timeout(recoveryTimeout)
	for time.Since(from) < 3*most {
		if r.grants(ctx) {
			break
		}
		if err := r.nemesis.restartStopped(ctx); err != nil {
			return err
		}
		time.Sleep(5 * time.Millisecond)
	}
	took := time.Since(from)
	r.report.Recovery = max(r.report.Recovery, took)
	if took > most {
		r.nemesis.problem("with nothing broken there was no service for %v", took.Round(time.Millisecond))
	}
	return nil
}

// finish checks that all keys become free and that all nodes apply the same index.
// Then it shuts the nodes down.
func (r *run) finish() error {
	ctx := context.Background()
	if err := r.nemesis.restartStopped(ctx); err != nil {
		return err
	}
	if err := r.awaitHealthy(ctx); err != nil {
		return err
	}
	r.say("the load has ended; are all keys free again?")
	if err := r.sweep(ctx); err != nil {
		return err
	}
	if !r.cfg.Single {
		waiting, cancel := context.WithTimeout(ctx, r.nemesis.timeout(recoveryTimeout))
		if !r.watch.awaitSameIndex(waiting, r.cluster.current()) {
			r.nemesis.problem("without load, the nodes did not all apply the same index")
		}
		cancel()
	}
	return each(r.cluster.current(), func(n *node) error {
		if err := n.stop(r.nemesis.timeout(stopTimeout)); err != nil {
			r.nemesis.problem("shutdown of %s: %v", n.Name, err)
		}
		return nil
	})
}

// sweep acquires the keys that were last in use (see lastKeys). All calls have returned, and all leases
// expire within the wait, so a key that is not granted is stuck.
func (r *run) sweep(ctx context.Context) error {
	keys := r.load.lastKeys()
	sweepers, err := r.load.newSweepers(r.cluster.clientAddrs(), len(keys))
	if err != nil {
		return err
	}
	refused := make([]*history.Op, len(keys))
	var all sync.WaitGroup
	for i, key := range keys {
		all.Go(func() {
			w := sweepers[i]
			for range 5 { // on a busy machine, the leader may still change
				if t := w.acquire(ctx, key, int(r.nemesis.timeout(sweepTimeout)/time.Second), 1); t != nil {
					w.releaseTicket(ctx, t)
					return
				}
				if got := w.ops[len(w.ops)-1].Outcome; got != history.Indeterminate && got != history.NotExecuted {
					break
				}
			}
			refused[i] = &w.ops[len(w.ops)-1]
		})
	}
	all.Wait()
	for i, op := range refused {
		if op != nil {
			r.nemesis.problem("%v after everything had ended, %q could still not be had: %v", sweepTimeout, keys[i], op)
		}
	}
	return nil
}

// check runs the checkers and fills in the report.
func (r *run) check() {
	ops := r.load.history()
	r.say("%d calls are checked", len(ops))
	rep := &r.report
	rep.Seed, rep.Calls = r.cfg.Seed, len(ops)
	rep.Faults = r.nemesis.done
	rep.Outcomes = map[string]int{}
	for i := range ops {
		rep.Outcomes[ops[i].Outcome.String()]++
	}
	rep.Lateness = history.Lateness(ops)
	rep.Gap = longestGap(ops)
	marks, term, changes := r.watch.summary()
	rep.Term, rep.Elections = term, changes
	rep.Violations = append(history.Check(ops), history.Durations(ops, r.nemesis.timeout(callSlack))...)
	rep.Violations = append(rep.Violations, r.nemesis.found...)
	bad, compared := history.Hashes(marks)
	rep.Violations = append(rep.Violations, bad...)
	rep.Compared = compared
	if !r.cfg.Single && compared == 0 {
		r.nemesis.problem("no two nodes gave hashes of their states at one index")
	}
	for _, n := range r.cluster.nodes {
		rep.PowerCuts += n.powerCuts
		rep.CutsInFill += n.cutsInFill
		for _, line := range crashes(n.logFile()) {
			r.nemesis.problem("%s: %s", filepath.Base(n.logFile()), line)
		}
	}
	for _, p := range r.nemesis.problems {
		rep.Violations = append(rep.Violations, history.Violation{Check: "run", What: p})
	}
}
