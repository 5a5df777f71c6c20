package conform

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// Case tests one rule that a client must follow, through a driver.
type Case struct {
	Number int
	Name   string // states the rule
	Rule   string // cites a section in docs/reference
	Why    string // the consequence of a violation
	Core   bool   // mandatory: a violation allows two holders of a key, or an untrue error
	run    func(*run)
}

// Cases returns all cases, by number. A case's number is its position.
func Cases() []Case {
	all := slices.Concat(
		sendingCases,
		replyCases,
		inputCases,
		greetingCases,
		deadlineCases,
		hangCases,
		leaseCases,
		releaseCases,
		clusterCases,
		tlsCases,
		extensionCases,
		usageCases,
		level1Cases,
		holdCases,
		level2Cases,
		tableCases(),
		jobCases,
		refusalCases,
		rotationCases,
		holderCases,
		faultCases,
		resendCases,
		renewingCases,
		searchCases,
		noticeCases,
		balancerCases,
		certificateCases,
		candidateCases,
		stallCases,
		lateReplyCases,
		firstDialCases,
		raiseCases,
		unfinishedCases,
		slotCases,
		shortWaitCases,
		scheduledCases,
		doubtCases,
		successCases,
		spreadCases,
		failingWorkerCases,
		permitCases,
	)
	for i := range all {
		all[i].Number = i + 1
	}
	return all
}

// Outcome is the result of one case.
type Outcome struct {
	Case
	Err        error    // nil if the case passed or was skipped
	Skipped    string   // the feature that the driver lacks; empty if the case ran
	Transcript []string // after a failure: the driver's transcript and the servers' requests
	Retried    []error  // the missed deadlines of earlier tries
	Took       time.Duration
}

// Options configures Run.
type Options struct {
	Parallelism int // the number of drivers that run in parallel
	// Retry reruns a case that missed a deadline, which a busy machine can cause. The case then runs alone,
	// at most twice. Every other failure is final.
	Retry bool
}

// Run runs cases against the driver that argv starts, and calls onOutcome in their order, until ctx is done.
func Run(ctx context.Context, argv []string, cases []Case, o Options, onOutcome func(Outcome)) error {
	outcomes := make([]chan Outcome, len(cases))
	for i := range outcomes {
		outcomes[i] = make(chan Outcome, 1)
	}
	var next atomic.Int64
	var alone sync.RWMutex // a retried case holds it exclusively
	var wg sync.WaitGroup
	defer wg.Wait()
	for range min(o.Parallelism, len(cases)) {
		wg.Go(func() {
			w := worker{argv: argv}
			defer w.stopDriver()
			for ctx.Err() == nil {
				i := int(next.Add(1)) - 1
				if i >= len(cases) {
					return
				}
				alone.RLock()
				outcome := w.try(cases[i])
				alone.RUnlock()
				var retried []error
				for o.Retry && errors.Is(outcome.Err, errDeadline) && len(retried) < 2 {
					retried = append(retried, outcome.Err)
					alone.Lock()
					outcome = w.try(cases[i])
					alone.Unlock()
				}
				outcome.Retried = retried
				outcomes[i] <- outcome
			}
		})
	}
	for _, ch := range outcomes {
		select {
		case o := <-ch:
			onOutcome(o)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// worker runs cases one after another on one driver process, which it replaces after a failure.
type worker struct {
	argv   []string
	driver *driver // nil if no process is running
}

func (w *worker) stopDriver() {
	if w.driver != nil {
		w.driver.shutDown()
		w.driver = nil
	}
}

func (w *worker) try(c Case) (o Outcome) {
	o.Case = c
	start := time.Now()
	defer func() { o.Took = time.Since(start) }()
	if w.driver == nil {
		d, err := startDriver(w.argv)
		if err != nil {
			o.Err = err
			return o
		}
		w.driver = d
	}
	d := w.driver
	d.clearTranscript()
	r := &run{driver: d}
	defer r.closeServers()
	o.Err = r.catch(c.run)
	if o.Err == nil {
		o.Err = r.catch((*run).closeClient)
	}
	var missing unsupportedError
	switch {
	case errors.As(o.Err, &missing) && !c.Core:
		o.Err, o.Skipped = nil, string(missing)
	case o.Err != nil:
		w.stopDriver() // stderr is complete only after the exit
	}
	if err := d.failed(); err != nil {
		o.Err = err
		w.stopDriver()
	}
	if o.Err != nil {
		o.Transcript = slices.Concat(d.transcript(), r.traffic())
	}
	return o
}

// failure is the panic value that aborts a case.
type failure struct{ err error }

// unsupportedError names a feature that the driver lacks. It skips a case that is not Core.
type unsupportedError string

func (e unsupportedError) Error() string { return "the driver does not support " + string(e) }

// catch runs f, and turns a failure panic into an error.
func (r *run) catch(f func(*run)) (err error) {
	defer func() {
		if p := recover(); p != nil {
			failed, ok := p.(failure)
			if !ok {
				panic(p)
			}
			err = failed.err
		}
	}()
	f(r)
	return nil
}

// fail aborts the case.
func (r *run) fail(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }

// skipUnless aborts the case with an unsupportedError if the driver lacks a feature.
func (r *run) skipUnless(supported bool, feature string) {
	if !supported {
		panic(failure{unsupportedError(feature)})
	}
}

var errDeadline = errors.New("missed deadline")

// failSlow aborts the case with a retryable failure: a slow machine can cause it, and it violates no safety rule.
func (r *run) failSlow(format string, args ...any) {
	r.fail("%w: %s", errDeadline, fmt.Sprintf(format, args...))
}

// ParseNumbers selects cases by number. Without numbers, it returns all of among.
func ParseNumbers(words []string, among []Case) ([]Case, error) {
	if len(words) == 0 {
		return among, nil
	}
	var chosen []Case
	for _, word := range words {
		n, err := strconv.Atoi(word)
		i := slices.IndexFunc(among, func(c Case) bool { return c.Number == n })
		if err != nil || i < 0 {
			return nil, fmt.Errorf("there is no case %q; --list shows them", word)
		}
		chosen = append(chosen, among[i])
	}
	return chosen, nil
}
