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

// request is one line to the driver. docs/guide/write-a-client.md lists what it may ask for.
type request struct {
	ID int    `json:"id"`
	Do string `json:"do"`

	// open
	Addresses  []string `json:"addresses,omitempty"`
	Secret     string   `json:"secret,omitempty"`
	SecretFile string   `json:"secret_file,omitempty"`
	CA         string   `json:"ca,omitempty"` // path of a file in PEM

	// acquire
	Key    *string  `json:"key,omitempty"`
	Wait   *seconds `json:"wait,omitempty"`
	Lease  *seconds `json:"lease,omitempty"`
	Budget *seconds `json:"budget,omitempty"`
	Extend bool     `json:"extend,omitempty"`

	// With the protocol extensions. An acquire with keys is one of a set.
	Name     string  `json:"name,omitempty"` // open, hold, job
	Limit    *int    `json:"limit,omitempty"`
	Shared   bool    `json:"shared,omitempty"`
	LongWait seconds `json:"long_wait,omitempty"`

	// run, beside those of acquire
	Keys []string `json:"keys,omitempty"`
	Keep seconds  `json:"keep,omitempty"`

	Form string `json:"form,omitempty"` // job, beside those of hold
	Step string `json:"step,omitempty"` // step, with the id of the job as Call

	Ticket int    `json:"ticket,omitempty"` // release, held: the id of the acquire
	Token  string `json:"token,omitempty"`  // release by key and token
	Call   int    `json:"call,omitempty"`   // cancel: the id of the call
}

type seconds float64

// report is one line from the driver.
type report struct {
	ID      int    `json:"id"`
	Result  string `json:"result"`
	Reason  string `json:"reason"`  // of not_granted: timeout, busy or not_held
	Token   string `json:"token"`   // of granted, in decimal digits
	Message string `json:"message"` // for people

	Confirmed  *bool `json:"confirmed"`  // of released
	Extensions bool  `json:"extensions"` // of open: the client has the protocol extensions
	Level      int   `json:"level"`      // of open: 2 if it also has their level 2, hold and inspect
	MinLevel   int   `json:"min_level"`  // of open: 1 if it extends leases only on servers with the extensions

	// of open
	Jobs        bool     `json:"jobs"` // the driver has the requests job and step
	Differences []string `json:"differences"`
	HoldNames   bool     `json:"hold_names"` // hold and lead take a name

	// of the step look
	Run  int  `json:"run"` // of the work, from 1
	Held bool `json:"held"`
	Told int  `json:"told"` // how often this run was told to stop

	// of inspect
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

// driver is a running driver. Its output is read until it ends.
type driver struct {
	cmd    *exec.Cmd
	in     io.WriteCloser
	stderr bytes.Buffer
	exited chan struct{} // closed when the process has ended

	mu          sync.Mutex
	lastID      int                 // id
	waiting     map[int]chan report // by id
	exchange    []string            // what was said, for a failure
	protocolErr error               // a line that is no report
}

// startDriver runs the program in a process group of its own, so that a signal
// reaches what it starts too.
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

func (d *driver) read(out io.Reader) {
	lines := bufio.NewScanner(out)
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

// clearTranscript forgets what was said for another case.
func (d *driver) clearTranscript() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.exchange = nil
}

// send writes a request and returns where its report arrives.
func (d *driver) send(q request) (int, <-chan report) {
	ch := make(chan report, 1)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastID++
	q.ID = d.lastID
	d.waiting[q.ID] = ch
	line, err := json.Marshal(q)
	if err != nil {
		panic(err) // a case asks for something that JSON has no number for
	}
	d.exchange = append(d.exchange, "kit:    "+string(line))
	_, _ = d.in.Write(append(line, '\n')) // a driver that has ended makes no report, which is found
	return q.ID, ch
}

// signal sends a signal to the driver and all that it has started.
func (d *driver) signal(s syscall.Signal) { _ = syscall.Kill(-d.cmd.Process.Pid, s) }

// suspend suspends the driver. A thread that runs on another processor stops a moment
// after the call.
func (d *driver) suspend() {
	d.signal(syscall.SIGSTOP)
	time.Sleep(50 * time.Millisecond)
}

// shutDown lets the driver end by itself, and ends it if it does not.
func (d *driver) shutDown() {
	d.in.Close()
	select {
	case <-d.exited:
	case <-time.After(2 * time.Second):
	}
	d.signal(syscall.SIGKILL)
	<-d.exited
}

// failed returns what is wrong with the driver itself.
func (d *driver) failed() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.protocolErr
}

// transcript is everything that was said, and what the driver wrote to stderr.
func (d *driver) transcript() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	lines := append([]string(nil), d.exchange...)
	select {
	case <-d.exited:
		for line := range bytes.Lines(d.stderr.Bytes()) {
			lines = append(lines, "stderr: "+string(bytes.TrimRight(line, "\n")))
		}
	default: // it is still being written
	}
	return lines
}
