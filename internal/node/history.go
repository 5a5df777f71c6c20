package node

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/history"
	"ticketing.example/internal/logbuffer"
	"ticketing.example/internal/setting"
)

const (
	historyLogBytes = 1 << 20 // queued for a destination that stalls
	historyLogFlush = time.Second
	toStdout        = "-"
)

// CheckHistoryLog reports why HISTORY_LOG cannot be written, without creating it.
func CheckHistoryLog(path string) error {
	if path == "" || path == toStdout {
		return nil
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		err = unix.Access(filepath.Dir(path), unix.W_OK)
	case err == nil && !info.Mode().IsRegular():
		err = errors.New("not a regular file")
	case err == nil:
		err = unix.Access(path, unix.W_OK)
	}
	if err != nil {
		return setting.Refuse("HISTORY_LOG (--history-log)", path, err.Error()+"; must be a writable file, or - for stdout")
	}
	return nil
}

// appendFile opens its file for each write, so rotating it needs no signal.
type appendFile string

// Write implements io.Writer.
func (path appendFile) Write(lines []byte) (int, error) {
	f, err := os.OpenFile(string(path), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o640)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	return f.Write(lines)
}

// startHistory makes the server's observer, which records until stop is called.
func (n *node) startHistory() (stop func()) {
	if !n.History {
		return func() {}
	}
	cfg := history.Config{Loops: n.Server.Loops, Address: n.addressOf}
	if n.Cluster != nil {
		cfg.Node = n.Cluster.Node
	}
	flush := func() {}
	if n.HistoryLog == toStdout {
		cfg.Log = n.Stdout
	} else if n.HistoryLog != "" {
		file := logbuffer.New(appendFile(n.HistoryLog), historyLogBytes)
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

// divideHistory gives each quota its part of the history.
func (n *node) divideHistory() {
	if n.history != nil {
		n.history.SetQuotas(n.server.Quotas())
	}
}
