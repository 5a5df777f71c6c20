package apply

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// loginTimeout covers connecting and logging in, with time to answer a prompt of ssh.
	loginTimeout = time.Minute
	// exitTimeout is how long ssh has to exit by itself.
	exitTimeout = 5 * time.Second

	// remoteCommand starts the agent as root, under any login shell. It gives sudo the full path, because
	// sudo's PATH may lack /usr/local/bin.
	remoteCommand = `sh -c 'PATH=$PATH:/usr/bin:/usr/local/bin; t=$(command -v ticketing) || { echo "the ticketing package is not installed" >&2; exit 127; }; ` +
		`[ "$(id -u)" = 0 ] || set -- sudo -n; exec "$@" "$t" cluster install --stdio'`
)

// remoteAgent is an Agent on another host, reached through an ssh subprocess. Serve is the other side.
type remoteAgent struct {
	cmd         *exec.Cmd
	stderr      strings.Builder // may be read once exited is closed
	loginOutput string          // the login's last line, if the agent never answered; may be read once messages is closed
	exited      chan struct{}
	messages    chan message // closed when the output ends
	activity    atomic.Value // the string for Activity

	writeMu sync.Mutex
	in      io.WriteCloser
}

// Dial starts the agent on a host.
func Dial(user, host string) (Agent, error) {
	r := &remoteAgent{exited: make(chan struct{}), messages: make(chan message, 16)}
	r.cmd = exec.Command("ssh", "-T", "-l", user, host, remoteCommand)
	out, stdout := io.Pipe()
	r.cmd.Stdout, r.cmd.Stderr = stdout, &r.stderr
	r.cmd.WaitDelay = time.Second // a ControlPersist master keeps the pipes open
	var err error
	if r.in, err = r.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if err := r.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = r.cmd.Wait() // exitError reads the exit status
		close(r.exited)
		stdout.Close()
	}()
	go r.read(out)
	hello, err := r.receive(loginTimeout)
	if err == nil && hello.Protocol != protocolVersion {
		r.Close()
		err = errors.New("its ticketing package is too new for this cluster apply: upgrade this program")
	}
	if err != nil {
		return nil, err
	}
	go r.sendHeartbeats()
	return r, nil
}

func (r *remoteAgent) read(out io.Reader) {
	defer close(r.messages)
	answered := false
	for lines := bufio.NewReader(out); ; {
		line, err := lines.ReadString('\n')
		if text := strings.TrimSpace(line); text != "" && !answered {
			r.loginOutput = text
		}
		if err != nil {
			return
		}
		var m message
		// Skip any text that a login script prints.
		if at := strings.Index(line, `{"ticketing_apply":`); at >= 0 && json.Unmarshal([]byte(line[at:]), &m) == nil {
			answered, r.loginOutput = true, ""
			r.messages <- m
		}
	}
}

// sendHeartbeats sends empty lines until ssh exits. An idle agent exits if it gets none for MaxSilence.
func (r *remoteAgent) sendHeartbeats() {
	defer Every(Heartbeat, func() { r.send(nil) })()
	<-r.exited
}

// send writes a line. It ignores errors, because receive reports the failure with its cause.
func (r *remoteAgent) send(line []byte) {
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	_, _ = r.in.Write(append(line, '\n'))
}

func (r *remoteAgent) receive(within time.Duration) (message, error) {
	select {
	case m, open := <-r.messages:
		if !open {
			return m, r.exitError()
		}
		return m, nil
	case <-time.After(within):
		_ = r.cmd.Process.Kill() // ssh may just have exited
		return message{}, fmt.Errorf("no answer over ssh within %v", within)
	}
}

func (r *remoteAgent) exitError() error {
	lines := strings.FieldsFunc(r.stderr.String(), func(c rune) bool { return c == '\r' || c == '\n' })
	lines = slices.DeleteFunc(lines, func(line string) bool { // these messages are harmless
		return strings.HasPrefix(line, "Could not chdir to home directory") || strings.HasPrefix(line, "Warning: Permanently added")
	})
	last := strings.Join(lines[max(0, len(lines)-2):], " ")
	switch {
	case last == "":
		last = fmt.Sprintf("ssh: %v", r.cmd.ProcessState)
	case strings.Contains(last, "Permission denied (") || strings.Contains(last, "Too many authentication failures") || strings.Contains(r.loginOutput, "login as"):
		last += " To log in as another user, pass --ssh-user"
	}
	if r.loginOutput != "" { // a shell such as nologin prints its reason on stdout
		last += "; the login printed: " + r.loginOutput
	}
	return errors.New(last)
}

// Do implements Agent.
func (r *remoteAgent) Do(request Request) (Response, error) {
	line, err := json.Marshal(request)
	if err != nil {
		return Response{}, err
	}
	go r.send(line) // send blocks if the connection stalls
	defer r.activity.Store("")
	for {
		m, err := r.receive(MaxSilence)
		if err != nil {
			return Response{}, fmt.Errorf("connection lost: %w", err)
		}
		if m.Response != nil {
			return *m.Response, nil
		}
		r.activity.Store(m.Activity)
	}
}

// Activity implements Agent.
func (r *remoteAgent) Activity() string {
	text, _ := r.activity.Load().(string)
	return text
}

// Close implements Agent.
func (r *remoteAgent) Close() {
	r.in.Close()
	select {
	case <-r.exited:
	case <-time.After(exitTimeout):
		_ = r.cmd.Process.Kill() // ssh may just have exited
	}
}
