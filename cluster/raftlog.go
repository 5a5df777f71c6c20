package cluster

import (
	"context"
	"fmt"
	"log/slog"

	"go.etcd.io/raft/v3"
)

// raftLog adapts slog to raft.Logger. It lowers Raft's info and warning messages by one level.
type raftLog struct {
	to *slog.Logger
}

var _ raft.Logger = raftLog{}

func (l raftLog) log(level slog.Level, text func() string) {
	if ctx := context.Background(); l.to.Enabled(ctx, level) {
		l.to.Log(ctx, level, text())
	}
}

func (l raftLog) print(level slog.Level, v []any) {
	l.log(level, func() string { return fmt.Sprint(v...) })
}

func (l raftLog) printf(level slog.Level, format string, v []any) {
	l.log(level, func() string { return fmt.Sprintf(format, v...) })
}

func (l raftLog) Debug(v ...any)                   { l.print(slog.LevelDebug, v) }
func (l raftLog) Debugf(format string, v ...any)   { l.printf(slog.LevelDebug, format, v) }
func (l raftLog) Info(v ...any)                    { l.print(slog.LevelDebug, v) }
func (l raftLog) Infof(format string, v ...any)    { l.printf(slog.LevelDebug, format, v) }
func (l raftLog) Warning(v ...any)                 { l.print(slog.LevelInfo, v) }
func (l raftLog) Warningf(format string, v ...any) { l.printf(slog.LevelInfo, format, v) }
func (l raftLog) Error(v ...any)                   { l.print(slog.LevelError, v) }
func (l raftLog) Errorf(format string, v ...any)   { l.printf(slog.LevelError, format, v) }

// raftPanic distinguishes Raft's own consistency panics from other panics.
type raftPanic string

// Fatal and Panic report an inconsistent log. Node.stopOnPanic recovers the panic and stops the node.
func (l raftLog) Fatal(v ...any)                 { l.Panic(v...) }
func (l raftLog) Fatalf(format string, v ...any) { l.Panicf(format, v...) }
func (l raftLog) Panic(v ...any)                 { panic(raftPanic(fmt.Sprint(v...))) }
func (l raftLog) Panicf(format string, v ...any) { panic(raftPanic(fmt.Sprintf(format, v...))) }
