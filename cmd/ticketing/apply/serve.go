package apply

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"time"
)

// protocolVersion is the version of the JSON-lines protocol between "cluster apply" on the operator's
// workstation and "cluster install --stdio" on a node. The workstation sends requests, and empty lines as
// heartbeats. Fields may be added.
const protocolVersion = 1

// message is a line from the node: a heartbeat, unless it has a response.
type message struct {
	Protocol int       `json:"ticketing_apply"`
	Activity string    `json:"activity,omitempty"`
	Response *Response `json:"response,omitempty"`
}

// Serve is the node's side of the protocol. It passes requests to agent until the workstation disconnects or
// falls silent, and calls onHeartbeat for every line received. A step in progress always finishes, so that a
// failed restart is still rolled back.
func Serve(agent Agent, in io.Reader, out io.Writer, onHeartbeat func()) error {
	requests, beats := make(chan []byte, 1), make(chan struct{}, 1)
	go func() {
		defer close(requests)
		for lines := bufio.NewReader(in); ; {
			line, err := lines.ReadBytes('\n')
			if err != nil {
				return
			}
			onHeartbeat()
			select {
			case beats <- struct{}{}:
			default:
			}
			if len(line) > 1 { // not a heartbeat
				requests <- line
			}
		}
	}()
	send := func(r *Response) {
		_ = json.NewEncoder(out).Encode(message{protocolVersion, agent.Activity(), r}) // if the connection is lost, reading fails too
	}
	send(nil)
	for {
		select {
		case <-beats:
		case <-time.After(MaxSilence):
			return errors.New("cluster apply is silent")
		case line, open := <-requests:
			if !open {
				return nil
			}
			var request Request
			if json.Unmarshal(line, &request) != nil { // the error is dropped because it could quote a secret
				return errors.New("the input is not that of cluster apply")
			}
			stop := Every(Heartbeat, func() { send(nil) })
			response, err := agent.Do(request)
			stop()
			if err != nil {
				return err
			}
			send(&response)
		}
	}
}
