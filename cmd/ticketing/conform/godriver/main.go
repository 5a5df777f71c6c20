// Command godriver wraps the Go client for the conformance kit. It reads JSON requests from stdin, makes the
// calls, and writes one report for each to stdout (docs/guide/write-a-client.md):
//
//	ticketing conform -- go run ./cmd/ticketing/conform/godriver
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"ticketing.example/client"
)

// request is one line from the kit. Do selects the call, and durations are in seconds. The fields of request
// and report are explained in cmd/ticketing/conform/driver.go.
type request struct {
	ID         int      `json:"id"`
	Do         string   `json:"do"`
	Addresses  []string `json:"addresses"`
	Secret     string   `json:"secret"`
	SecretFile string   `json:"secret_file"`
	CA         string   `json:"ca"`
	Cert       string   `json:"cert"`
	CertKey    string   `json:"cert_key"`
	Key        string   `json:"key"`
	Keys       []string `json:"keys"`
	Keep       float64  `json:"keep"`
	Wait       *float64 `json:"wait"`
	Lease      float64  `json:"lease"`
	Budget     float64  `json:"budget"`
	Extend     bool     `json:"extend"`
	Ticket     int      `json:"ticket"`
	Token      string   `json:"token"`
	Call       int      `json:"call"`
	Name       string   `json:"name"`
	Limit      *int     `json:"limit"`
	Slots      *int     `json:"slots"`
	Permits    *int     `json:"permits"`
	Shared     bool     `json:"shared"`
	LongWait   float64  `json:"long_wait"`
	Form       string   `json:"form"`
	Step       string   `json:"step"`
	Interval   *float64 `json:"interval"`

	FromEnv bool              `json:"from_env"`
	Env     map[string]string `json:"env"`
}

type report struct {
	ID          int      `json:"id"`
	Result      string   `json:"result"`
	Reason      string   `json:"reason,omitempty"`
	Token       string   `json:"token,omitempty"`
	Message     string   `json:"message,omitempty"`
	Slot        int      `json:"slot"`
	Slots       bool     `json:"slots,omitempty"`
	AllSlots    []int    `json:"all_slots,omitempty"`
	Keys        []string `json:"keys,omitempty"`
	Permits     bool     `json:"permits,omitempty"`
	Confirmed   bool     `json:"confirmed"`
	Extensions  bool     `json:"extensions,omitempty"`
	Level       int      `json:"level,omitempty"`
	Names       []string `json:"names,omitempty"`
	Holders     int      `json:"holders,omitempty"`
	Waiters     int      `json:"waiters,omitempty"`
	Jobs        bool     `json:"jobs,omitempty"`
	Differences []string `json:"differences,omitempty"`
	FirstDial   bool     `json:"first_dial,omitempty"`
	Candidates  bool     `json:"candidates,omitempty"`
	Spread      bool     `json:"spread,omitempty"`
	Log         []string `json:"log,omitempty"`
	Signalled   *bool    `json:"signalled,omitempty"`
	Run         int      `json:"run,omitempty"`
	Held        bool     `json:"held,omitempty"`
	Told        int      `json:"told,omitempty"`

	Leading []string          `json:"leading,omitempty"`
	Tokens  map[string]string `json:"tokens,omitempty"`

	Certificates        bool `json:"certificates,omitempty"`
	CertificateFallback bool `json:"certificate_fallback,omitempty"`
}

// capabilities is the report of a successful open. It declares what the client and this driver support.
var capabilities = report{
	Result:              "ok",
	Extensions:          true,
	Level:               2,
	Jobs:                true,
	Candidates:          true,
	Slots:               true,
	Permits:             true,
	Spread:              true,
	Certificates:        true,
	CertificateFallback: true,
	FirstDial:           true,
	Differences:         differences,
}

// driver has one client at a time. Its maps are keyed by request ID.
type driver struct {
	client *client.Client

	mu         sync.Mutex // guards the rest, and stdout
	cancels    map[int]context.CancelFunc
	tickets    map[int]*client.Ticket
	holdEnders map[int]func() error  // each lets the work of a "hold" return, and returns the outcome
	steps      map[int]chan *request // queued steps for the work of a "job" (job.go)
	candidates map[int]*client.Candidate
	workers    map[int]*worker
	contexts   map[int]context.Context // the context of each job's latest call of the work
	log        []string                // what candidates have logged since the last one began
}

func main() {
	d := &driver{
		cancels: make(map[int]context.CancelFunc), tickets: make(map[int]*client.Ticket), holdEnders: make(map[int]func() error),
		steps: make(map[int]chan *request), candidates: make(map[int]*client.Candidate), contexts: make(map[int]context.Context),
		workers: make(map[int]*worker),
	}
	log.SetOutput(d) // slog.Default writes there
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		var q request
		if err := json.Unmarshal(lines.Bytes(), &q); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		switch q.Do {
		case "open", "close", "cancel": // these run in order; calls run concurrently
			d.report(q.ID, d.control(&q))
		case "step":
			d.mu.Lock()
			steps := d.steps[q.Call]
			d.mu.Unlock()
			steps <- &q
		default:
			ctx, cancel := context.WithCancel(context.Background())
			d.mu.Lock()
			d.cancels[q.ID] = cancel
			if q.Do == "job" {
				d.steps[q.ID] = make(chan *request, 16)
			}
			d.mu.Unlock()
			switch q.Form {
			case "candidate":
				d.startCandidate(ctx, &q)
			case "spread":
				d.startWorker(ctx, &q)
			default:
				go func(c *client.Client) { d.report(q.ID, d.call(ctx, c, &q)) }(d.client)
			}
		}
	}
}

func (d *driver) report(id int, r report) {
	r.ID = id
	line, err := json.Marshal(r)
	if err != nil {
		panic(err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	fmt.Println(string(line))
}

func (d *driver) control(q *request) report {
	switch q.Do {
	case "open":
		if d.client != nil {
			d.client.Close()
		}
		c, err := open(q)
		if err != nil {
			return report{Result: "not_executed", Message: err.Error()}
		}
		d.client = c
		return capabilities
	case "close":
		d.client.Close()
	case "cancel":
		d.mu.Lock()
		defer d.mu.Unlock()
		d.cancels[q.Call]()
	}
	return report{Result: "ok"}
}

func (d *driver) call(ctx context.Context, c *client.Client, q *request) report {
	d.mu.Lock()
	ticket, endHold := d.tickets[q.Ticket], d.holdEnders[q.Ticket]
	worker := d.workers[q.Call]
	d.mu.Unlock()
	switch {
	case worker != nil:
		return d.callWorker(worker, q)
	case q.Do == "job":
		return d.job(ctx, c, q)
	case q.Do == "status":
		return d.status(q)
	case q.Do == "close_candidate":
		return outcome(d.candidate(q.Call).Close())
	case q.Do == "hold":
		return d.hold(ctx, c, q)
	case q.Do == "release" && endHold != nil:
		if err := endHold(); err != nil {
			return report{Result: "indeterminate", Message: err.Error()}
		}
		return report{Result: "released"}
	case q.Do == "inspect":
		info, err := c.Inspect(ctx, q.Key)
		if err != nil {
			return failed(err)
		}
		return report{Result: "ok", Names: info.Names, Holders: info.Holders, Waiters: info.Waiters}
	case q.Do == "acquire":
		t, err := q.acquire(ctx, c)
		if err != nil {
			return failed(err)
		}
		d.mu.Lock()
		d.tickets[q.ID] = t
		d.mu.Unlock()
		return report{Result: "granted", Token: strconv.FormatUint(t.Token(), 10)}
	case q.Do == "release" && ticket != nil:
		if err := ticket.Release(ctx); err != nil {
			return failed(err)
		}
		return report{Result: "released", Confirmed: ticket.ReleaseConfirmed()}
	case q.Do == "release":
		token, err := strconv.ParseUint(q.Token, 10, 64)
		if err == nil {
			err = c.Release(ctx, q.Key, token)
		}
		if err != nil {
			return failed(err)
		}
		return report{Result: "released", Confirmed: true}
	case q.Do == "slot":
		return slotOf(ticket)
	case q.Do == "slots":
		return unlessRefused(func() report { return report{Result: "ok", AllSlots: ticket.Slots(), Keys: ticket.Keys()} })
	case q.Do == "held" && ticket.Held():
		return report{Result: "held"}
	case q.Do == "held":
		return report{Result: "not_held"}
	}
	return report{Result: "unsupported"}
}

// hold takes a lock for work that blocks until a release request. It reports as soon as the work has started.
func (d *driver) hold(ctx context.Context, c *client.Client, q *request) report {
	begun := make(chan *client.Ticket)
	stop := make(chan struct{})
	outcome := make(chan error)
	go func() {
		outcome <- c.HoldSet(ctx, q.Keys, func(_ context.Context, t *client.Ticket) error {
			begun <- t
			<-stop
			return nil
		}, q.options()...)
	}()
	select {
	case err := <-outcome:
		return failed(err)
	case t := <-begun:
		d.mu.Lock()
		defer d.mu.Unlock()
		d.tickets[q.ID], d.holdEnders[q.ID] = t, func() error { close(stop); return <-outcome }
		return report{Result: "granted", Token: strconv.FormatUint(t.Token(), 10)}
	}
}

func (q *request) acquire(ctx context.Context, c *client.Client) (*client.Ticket, error) {
	if q.Keys != nil {
		return c.AcquireSet(ctx, q.Keys, duration(q.Budget), q.options()...)
	}
	return c.Acquire(ctx, q.Key, duration(q.Budget), q.options()...)
}

func (q *request) options() []client.Option {
	options := []client.Option{client.Lease(duration(q.Lease)), client.Keep(duration(q.Keep))}
	if q.Wait != nil {
		options = append(options, client.Wait(duration(*q.Wait)))
	}
	if q.Extend {
		options = append(options, client.AutoExtend())
	}
	if q.Limit != nil {
		options = append(options, client.Limit(*q.Limit))
	}
	if q.Slots != nil {
		options = append(options, client.Slots(*q.Slots))
	}
	if q.Permits != nil {
		options = append(options, client.Permits(*q.Permits))
	}
	if q.Name != "" {
		options = append(options, client.Name(q.Name))
	}
	if q.Interval != nil {
		options = append(options, client.Interval(duration(*q.Interval)))
	}
	if q.Shared {
		options = append(options, client.Shared())
	}
	if q.LongWait != 0 {
		options = append(options, client.LongWait(duration(q.LongWait)))
	}
	return options
}

func slotOf(t *client.Ticket) report {
	return unlessRefused(func() report { return report{Result: "ok", Slot: t.Slot()} })
}

// unlessRefused turns the panic of a ticket that has no such slots into a report.
func unlessRefused(read func() report) (r report) {
	defer func() {
		if refusal := recover(); refusal != nil {
			r = report{Result: "not_executed", Message: fmt.Sprint(refusal)}
		}
	}()
	return read()
}

func duration(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

// failed reports an error by its class.
func failed(err error) report {
	r := report{Message: err.Error()}
	switch client.ClassOf(err) {
	case client.ClassNotGranted:
		r.Result = "not_granted"
	case client.ClassNotExecuted:
		r.Result = "not_executed"
	default:
		r.Result = "indeterminate"
	}
	switch {
	case errors.Is(err, client.ErrHeld):
		r.Reason = "timeout"
	case errors.Is(err, client.ErrBusy):
		r.Reason = "busy"
	case errors.Is(err, client.ErrNotHeld):
		r.Reason = "not_held"
	}
	return r
}
