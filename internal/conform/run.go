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

// Case is one rule that a client must keep.
type Case struct {
	Number int
	Name   string // the rule
	Rule   string // where docs/reference/client-rules.md or docs/reference/protocol.md has it
	Why    string // what goes wrong otherwise
	Core   bool   // every client needs it: without it, two programs may hold a key, or an error is not true
	run    func(*run)
}

// Cases returns all cases, by number.
func Cases() []Case {
	all := slices.Concat(sendingCases, replyCases, inputCases, greetingCases, deadlineCases, hangCases, leaseCases, releaseCases, clusterCases, tlsCases, extensionCases, usageCases, level1Cases, holdCases, level2Cases, tableCases(), jobCases, refusalCases, rotationCases, holderCases, faultCases, resendCases, searchCases)
	for i := range all {
		all[i].Number = i + 1
	}
	return all
}

// Outcome is how a case ended.
type Outcome struct {
	Case
	Err     error    // nil: passed
	Skipped string   // what the driver does not support; empty: the case ran
	Talk    []string // of a failure: what kit and driver said, and which requests arrived
	Retried []error  // the missed deadlines of earlier tries
	Took    time.Duration
}

// Options say how cases are run.
type Options struct {
	AtOnce int // drivers, each for one case at a time
	// Retry repeats a case that has missed a deadline, as any can on a busy machine: twice at
	// most, with no other case beside it. Every other failure is final.
	Retry bool
}

// Run runs cases against the driver argv, and calls each with the outcomes in the
// order of cases. It stops early when ctx is done.
func Run(ctx context.Context, argv []string, cases []Case, o Options, each func(Outcome)) error {
	outcomes := make([]chan Outcome, len(cases))
	for i := range outcomes {
		outcomes[i] = make(chan Outcome, 1)
	}
	var next atomic.Int64
	var alone sync.RWMutex // held by a case that is repeated; others share it
	var wg sync.WaitGroup
	defer wg.Wait()
	for range min(o.AtOnce, len(cases)) {
		wg.Go(func() {
			l := worker{argv: argv}
			defer l.stopDriver()
			for ctx.Err() == nil {
				i := int(next.Add(1)) - 1
				if i >= len(cases) {
					return
				}
				alone.RLock()
				outcome := l.try(cases[i])
				alone.RUnlock()
				var retried []error
				for o.Retry && errors.Is(outcome.Err, errDeadline) && len(retried) < 2 {
					retried = append(retried, outcome.Err)
					alone.Lock()
					outcome = l.try(cases[i])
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
			each(o)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// worker runs one case after another with the same driver. After a failure it starts
// another one.
type worker struct {
	argv   []string
	driver *driver // nil: none runs
}

func (l *worker) stopDriver() {
	if l.driver != nil {
		l.driver.shutDown()
		l.driver = nil
	}
}

func (l *worker) try(c Case) (o Outcome) {
	o.Case = c
	start := time.Now()
	defer func() { o.Took = time.Since(start) }()
	if l.driver == nil {
		d, err := startDriver(l.argv)
		if err != nil {
			o.Err = err
			return o
		}
		l.driver = d
	}
	d := l.driver
	d.clearTranscript()
	r := &run{driver: d}
	defer r.closeServers()
	if o.Err = r.catch(c.run); o.Err == nil {
		o.Err = r.catch((*run).closeClient)
	}
	var missing unsupportedError
	switch {
	case errors.As(o.Err, &missing) && !c.Core:
		o.Err, o.Skipped = nil, string(missing)
	case o.Err != nil:
		l.stopDriver() // what it said to stderr is whole then
	}
	if err := d.failed(); err != nil {
		o.Err = err
		l.stopDriver()
	}
	if o.Err != nil {
		o.Talk = slices.Concat(d.transcript(), r.traffic())
	}
	return o
}

// failure ends a case from within.
type failure struct{ err error }

// unsupportedError is what the driver says that it cannot do.
type unsupportedError string

func (e unsupportedError) Error() string { return "the driver does not support " + string(e) }

// catch runs f and returns why it failed.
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

// fail ends the case.
func (r *run) fail(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }

var errDeadline = errors.New("missed deadline")

// failSlow ends the case with a failure that a slow machine can cause and that is no safety violation.
func (r *run) failSlow(format string, args ...any) {
	r.fail("%w: %s", errDeadline, fmt.Sprintf(format, args...))
}

// ParseNumbers reads the numbers of cases.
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
