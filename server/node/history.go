package node

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"ticketing.example/internal/base/inflight"
	"ticketing.example/internal/base/logbuffer"
	"ticketing.example/internal/base/sys"
	"ticketing.example/internal/config/setting"
	"ticketing.example/server/history"
)

// This file connects the recorder of package history to the server, and writes its events to HISTORY_LOG.

const (
	historyLogBytes = 1 << 20     // buffered while the file stalls
	historyLogFlush = time.Second // timeout for flushing that buffer at exit
	toStdout        = "-"
)

// CheckHistoryLog returns an error if HISTORY_LOG cannot be written, without creating the file.
// onlyPermission marks a permission error. Log rotation can cause one, so it must not keep a server from
// restarting.
func CheckHistoryLog(path string) (onlyPermission bool, err error) {
	if path == "" || path == toStdout {
		return false, nil
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		err = sys.Access(filepath.Dir(path), sys.Write)
	case err == nil && !info.Mode().IsRegular():
		err = errors.New("not a regular file")
	case err == nil:
		err = sys.Access(path, sys.Write)
	}
	if err != nil {
		return errors.Is(err, os.ErrPermission), setting.Refuse("HISTORY_LOG (--history-log)", path, err.Error()+"; must be a writable file, or - for stdout")
	}
	return false, nil
}

// appendFile is the writer for HISTORY_LOG. It opens the file for each write, so log rotation needs no
// signal. Only one goroutine uses it.
type appendFile struct {
	path      string
	log       *slog.Logger
	lastError string // empty if the last write succeeded
	torn      bool   // the file may end within a line, as at startup
}

// Write implements io.Writer, and logs each new cause of a failure.
func (a *appendFile) Write(lines []byte) (int, error) {
	n, err := a.append(lines)
	switch {
	case err != nil && err.Error() != a.lastError:
		a.log.Warn("HISTORY_LOG cannot be written: events are dropped", "error", err)
		a.lastError = err.Error()
	case err == nil && a.lastError != "":
		a.log.Info("HISTORY_LOG is written again")
		a.lastError = ""
	}
	return n, err
}

// append appends lines to the file. After a short write, as on a full disk, it truncates the partial line.
func (a *appendFile) append(lines []byte) (int, error) {
	defer inflight.Begin(a.path, "events of HISTORY_LOG are buffered, and then dropped")()
	f, err := os.OpenFile(a.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o640)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	if a.torn && endsWithinLine(a.path) {
		if _, err := f.WriteString("\n"); err != nil {
			return 0, err
		}
	}
	n, err := f.Write(lines)
	complete := bytes.LastIndexByte(lines[:n], '\n') + 1
	a.torn = err != nil && complete < n
	if !a.torn {
		return n, err
	}
	if end, err := f.Seek(int64(complete-n), io.SeekCurrent); err == nil {
		_ = f.Truncate(end) // if this fails, the next write terminates the line
	}
	return complete, err
}

func endsWithinLine(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	last := []byte{'\n'}
	if _, err := f.Seek(-1, io.SeekEnd); err == nil {
		_, _ = f.Read(last)
	}
	return last[0] != '\n'
}

// startHistory installs the history recorder as the server's observer. It records notable holds and waits
// until stop is called.
func (n *node) startHistory() (stop func()) {
	if !n.History {
		return func() {}
	}
	cfg := history.Config{Loops: n.Server.Loops, Address: n.addressOf, User: n.userOf, Groups: n.Server.Groups}
	if n.Cluster != nil {
		cfg.Node = n.Cluster.Node
	}
	flush := func() {}
	if n.HistoryLog == toStdout {
		cfg.Log = n.Stdout
	} else if n.HistoryLog != "" {
		file := logbuffer.New(&appendFile{path: n.HistoryLog, log: n.log, torn: true}, historyLogBytes)
		cfg.Log, flush = file, func() { file.Close(historyLogFlush) }
	}
	n.history = history.New(cfg, time.Now())
	n.Server.Observer = n.history
	stopRecorder := inBackground(n.history.Run)
	return func() { stopRecorder(); flush() }
}

func (n *node) addressOf(connection uint32) string {
	c, _ := n.server.Connection(connection)
	return c.Label()
}

func (n *node) userOf(connection uint32) string {
	c, _ := n.server.Connection(connection)
	return c.User
}

// setHistoryQuotas tells the recorder the current quotas, among which it divides its memory.
func (n *node) setHistoryQuotas() {
	if n.history != nil {
		n.history.SetQuotas(n.server.Quotas())
	}
}
