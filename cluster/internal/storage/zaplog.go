package storage

import (
	"context"
	"log/slog"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// slogCore is a zapcore.Core that forwards to slog, because etcd's packages log through zap.
type slogCore struct {
	to *slog.Logger
}

// newZap returns a zap logger that writes to a slog logger. etcd's info messages matter only for
// troubleshooting, so they are logged at debug level.
func newZap(to *slog.Logger) *zap.Logger { return zap.New(&slogCore{to}) }

var levels = map[zapcore.Level]slog.Level{
	zapcore.DebugLevel: slog.LevelDebug,
	zapcore.InfoLevel:  slog.LevelDebug,
	zapcore.WarnLevel:  slog.LevelWarn,
}

func slogLevel(l zapcore.Level) slog.Level {
	if level, ok := levels[l]; ok {
		return level
	}
	return slog.LevelError
}

func (b *slogCore) Enabled(l zapcore.Level) bool {
	return b.to.Enabled(context.Background(), slogLevel(l))
}

func (b *slogCore) With(fields []zapcore.Field) zapcore.Core {
	return &slogCore{b.to.With(attrs(fields)...)}
}

func (b *slogCore) Check(e zapcore.Entry, c *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if b.Enabled(e.Level) {
		return c.AddCore(e, b)
	}
	return c
}

func (b *slogCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	b.to.Log(context.Background(), slogLevel(e.Level), e.Message, attrs(fields)...)
	return nil
}

func (b *slogCore) Sync() error { return nil }

func attrs(fields []zapcore.Field) []any {
	enc := zapcore.NewMapObjectEncoder()
	all := make([]any, 0, 2*len(fields))
	for _, f := range fields {
		f.AddTo(enc)
		all = append(all, f.Key, enc.Fields[f.Key])
	}
	return all
}
