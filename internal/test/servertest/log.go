package servertest

import (
	"strings"
	"sync"
	"time"
)

// Log collects a process's output, and is safe for concurrent use. The zero value is ready to use.
type Log struct {
	mu    sync.Mutex
	text  strings.Builder
	grown chan struct{} // closed at the next write; nil if no test waits
}

// Write appends p. It never fails.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text.Write(p)
	if l.grown != nil {
		close(l.grown)
		l.grown = nil
	}
	return len(p), nil
}

// String returns all that was written so far.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// Await waits until text appears after the offset from, and returns the offset of its end.
// ok is false if that takes longer than Timeout.
func (l *Log) Await(from int, text string) (end int, ok bool) {
	timeout := time.After(Timeout)
	for {
		l.mu.Lock()
		all := l.text.String()
		if l.grown == nil {
			l.grown = make(chan struct{})
		}
		grown := l.grown
		l.mu.Unlock()
		if i := strings.Index(all[from:], text); i >= 0 {
			return from + i + len(text), true
		}
		select {
		case <-grown:
		case <-timeout:
			return from, false
		}
	}
}
