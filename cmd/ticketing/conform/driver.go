package conform

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// request is one JSON line to the driver. Fields are grouped by the value of Do;
// docs/guide/write-a-client.md defines them.
type request struct {
	ID int    `json:"id"`
	Do string `json:"do"`

	// open
	Addresses  []string `json:"addresses,omitempty"`
	Secret     string   `json:"secret,omitempty"`
	SecretFile string   `json:"secret_file,omitempty"`
	CA         string   `json:"ca,omitempty"` // path of a PEM file, as are the next two
	Cert       string   `json:"cert,omitempty"`
	CertKey    string   `json:"cert_key,omitempty"`

	// open, only in this package's tests: the client reads the variables of its process, or else those of Env.
	// In the first case, the driver then changes its directory, if it can. A report's Message has all chained causes.
	FromEnv bool              `json:"from_env,omitempty"`
	Env     map[string]string `json:"env,omitzero"`

	// acquire
	Key    *string  `json:"key,omitempty"`
	Wait   *seconds `json:"wait,omitempty"`
	Lease  *seconds `json:"lease,omitempty"`
	Budget *seconds `json:"budget,omitempty"` // minimum lease that a grant must have left
	Extend bool     `json:"extend,omitempty"`

	// Protocol extensions. An acquire with Keys locks them together.
	Name     string  `json:"name,omitempty"` // open, acquire, hold, job
	Limit    *int    `json:"limit,omitempty"`
	Slots    *int    `json:"slots,omitempty"`
	Permits  *int    `json:"permits,omitempty"`
	Shared   bool    `json:"shared,omitempty"`
	LongWait seconds `json:"long_wait,omitempty"`

	// hold and job, which also take the fields of acquire
	Keys []string `json:"keys,omitempty"`
	Keep seconds  `json:"keep,omitempty"` // how long the keys stay locked after the work

	Form string `json:"form,omitempty"` // job: hold, try_hold, lead, candidate or spread
	Step string `json:"step,omitempty"` // step: the work's next action; Call is the job's ID

	Interval *seconds `json:"interval,omitempty"` // job: the time between two calls of a candidate's work

	Ticket int    `json:"ticket,omitempty"` // release, held, slot, slots: the id of the acquire
	Token  string `json:"token,omitempty"`  // release by key and token
	Call   int    `json:"call,omitempty"`   // cancel, status, close_candidate, fail: the id of the call
}

type seconds float64

// report is the driver's answer to the request with the same ID.
type report struct {
	ID      int    `json:"id"`
	Result  string `json:"result"`
	Reason  string `json:"reason"` // not_granted: timeout, busy or not_held
	Token   string `json:"token"`  // granted: a decimal number
	Message string `json:"message"`
	Slot    int    `json:"slot"` // slot

	// slots
	AllSlots []int    `json:"all_slots"`
	Keys     []string `json:"keys"`

	Confirmed  *bool `json:"confirmed"`  // released: the server confirmed the release
	Extensions bool  `json:"extensions"` // open: the client supports the protocol extensions
	Level      int   `json:"level"`      // open: 2 if it also has level 2 of the extensions, and the calls hold and inspect

	// open
	Jobs        bool     `json:"jobs"`         // the driver has the requests job and step
	Differences []string `json:"differences"`  // permitted deviations from the rules for jobs (client-rules.md §9.8)
	TicketClose bool     `json:"ticket_close"` // a ticket can be closed as a resource, and the driver has the step close
	Candidates  bool     `json:"candidates"`   // a job may have the form candidate
	Slots       bool     `json:"slots"`        // the client has slots, and the driver the request and the step slot
	Permits     bool     `json:"permits"`      // the client can take several permits, and the driver has the request slots
	Spread      bool     `json:"spread"`       // a job may have the form spread
	FirstDial   bool     `json:"first_dial"`   // the client's first dial has a short limit (client-rules.md §4)

	Certificates        bool `json:"certificates"`         // open takes a client certificate, and the client follows its renewals
	CertificateFallback bool `json:"certificate_fallback"` // the client also survives one that is not valid now, or refused

	// the step "look", in which a job's work reports its state
	Run  int  `json:"run"` // counts the runs of the work, from 1
	Held bool `json:"held"`
	Told int  `json:"told"` // how often this run was told to stop

	// status, whose Held says whether the candidate leads
	Log       []string `json:"log"`       // the client's messages since the candidate began
	Signalled *bool    `json:"signalled"` // the context or signal of the work's latest call is cancelled; nil if the client has none

	// status of a worker, which also has Log
	Leading []string          `json:"leading"`
	Tokens  map[string]string `json:"tokens"` // the token of each key's latest call of the work

	// inspect
	Names   []string `json:"names"`
	Holders int      `json:"holders"`
	Waiters int      `json:"waiters"`
}

// Results of a report.
const (
	done          = "ok"
	granted       = "granted"
	released      = "released"
	held          = "held"
	notHeld       = "not_held"
	notGranted    = "not_granted"
	notExecuted   = "not_executed"
	indeterminate = "indeterminate"
	unsupported   = "unsupported"
)

// driver is the running driver, a child process. A goroutine matches its reports to requests.
type driver struct {
	cmd    *exec.Cmd
	in     io.WriteCloser
	stderr bytes.Buffer
	exited chan struct{}

	mu          sync.Mutex
	lastID      int
	waiting     map[int]chan report // keyed by request ID
	exchange    []string            // requests and reports of the current case
	protocolErr error               // the first malformed or unexpected report
}

// startDriver runs the program in its own process group, so that signals reach its children too.
func startDriver(argv []string) (*driver, error) {
	d := &driver{cmd: exec.Command(argv[0], argv[1:]...), exited: make(chan struct{}), waiting: make(map[int]chan report)}
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	d.cmd.Stderr = &d.stderr
	d.cmd.WaitDelay = time.Second
	var err error
	if d.in, err = d.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := d.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := d.cmd.Start(); err != nil {
		return nil, fmt.Errorf("starting the driver: %w", err)
	}
	go d.read(out)
	return d, nil
}

// maxReport is the longest line of a driver, in bytes. A status can have a long log.
const maxReport = 16 << 20

func (d *driver) read(out io.Reader) {
	lines := bufio.NewScanner(out)
	lines.Buffer(nil, maxReport)
	for lines.Scan() {
		var rep report
		err := json.Unmarshal(lines.Bytes(), &rep)
		d.mu.Lock()
		d.exchange = append(d.exchange, "driver: "+lines.Text())
		ch := d.waiting[rep.ID]
		delete(d.waiting, rep.ID)
		if d.protocolErr == nil && err != nil {
			d.protocolErr = fmt.Errorf("the driver wrote a line that is no report: %q: %w", lines.Text(), err)
		} else if d.protocolErr == nil && ch == nil {
			d.protocolErr = fmt.Errorf("the driver reported id %d, which no request has that is unanswered", rep.ID)
		}
		d.mu.Unlock()
		if ch != nil {
			ch <- rep
		}
	}
	_ = d.cmd.Wait()
	close(d.exited)
}

func (d *driver) clearTranscript() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.exchange = nil
}

func (d *driver) send(q request) (int, <-chan report) {
	ch := make(chan report, 1)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastID++
	q.ID = d.lastID
	d.waiting[q.ID] = ch
	line, err := json.Marshal(q)
	if err != nil {
		panic(err) // a case passed NaN or infinity
	}
	d.exchange = append(d.exchange, "kit:    "+string(line))
	_, _ = d.in.Write(append(line, '\n')) // a driver that has exited shows as a missing report
	return q.ID, ch
}

func (d *driver) signal(s syscall.Signal) { _ = syscall.Kill(-d.cmd.Process.Pid, s) }

// suspend sends SIGSTOP, and sleeps briefly, because a thread on another CPU stops a little later.
func (d *driver) suspend() {
	d.signal(syscall.SIGSTOP)
	time.Sleep(50 * time.Millisecond)
}

// shutDown closes stdin, waits up to 2 s for the driver to exit, and kills its process group.
func (d *driver) shutDown() {
	d.in.Close()
	select {
	case <-d.exited:
	case <-time.After(2 * time.Second):
	}
	d.signal(syscall.SIGKILL)
	<-d.exited
}

// failed returns the driver's first malformed or unexpected report, or nil.
func (d *driver) failed() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.protocolErr
}

// transcript returns the requests and reports, followed by stderr if the driver has exited.
func (d *driver) transcript() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	lines := append([]string(nil), d.exchange...)
	select {
	case <-d.exited:
		for line := range bytes.Lines(d.stderr.Bytes()) {
			lines = append(lines, "stderr: "+string(bytes.TrimRight(line, "\n")))
		}
	default: // stderr is still being written
	}
	return lines
}
