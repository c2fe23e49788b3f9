package mycorrizal

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
)

// logLevels maps the library's levels, from trace to error, to those of slog.
var logLevels = []slog.Level{slog.LevelDebug - 4, slog.LevelDebug, slog.LevelInfo, slog.LevelWarn, slog.LevelError}

// A guardedHandler reports the panics of the program's log handler on standard error.
type guardedHandler struct{ slog.Handler }

var fallbackLog = slog.New(slog.NewTextHandler(os.Stderr, nil))

func (h guardedHandler) Enabled(ctx context.Context, level slog.Level) (enabled bool) {
	panicked := guard(fallbackLog, func() error {
		enabled = h.Handler.Enabled(ctx, level)
		return nil
	}, "handler", "logger")
	return enabled && panicked == nil
}

func (h guardedHandler) Handle(ctx context.Context, record slog.Record) error {
	return guard(fallbackLog, func() error { return h.Handler.Handle(ctx, record) },
		"handler", "logger", "message", record.Message)
}

// A logForwarder writes the node's log on its own goroutine, so that a slow logger delays no call.
type logForwarder struct {
	*slog.Logger
	minLevel int // An index of logLevels.
	lines    chan *event
	dropped  atomic.Int64
	stopped  chan struct{}
}

func newLogForwarder(logger *slog.Logger) *logForwarder {
	l := &logForwarder{lines: make(chan *event, 4096), stopped: make(chan struct{})}
	if logger == nil {
		logger, l.minLevel = slog.Default(), slices.Index(logLevels, slog.LevelWarn)
	}
	l.Logger = slog.New(guardedHandler{logger.Handler()})
	for l.minLevel < len(logLevels) && !l.Enabled(context.Background(), logLevels[l.minLevel]) {
		l.minLevel++
	}
	go l.run()
	return l
}

func (l *logForwarder) enqueue(line *event) {
	select {
	case l.lines <- line:
	default:
		l.dropped.Add(1)
	}
}

func (l *logForwarder) run() {
	defer close(l.stopped)
	for e := range l.lines {
		_, level, subsystem, message, fields := e.status(), e.number(), e.string(), e.string(), e.string()
		attrs := []slog.Attr{slog.String("subsystem", subsystem)}
		if fields != "" {
			attrs = append(attrs, slog.String("details", fields))
		}
		l.LogAttrs(context.Background(), logLevels[level], message, attrs...)
		if dropped := l.dropped.Swap(0); dropped > 0 {
			l.Warn("log lines were dropped because the logger is too slow", "lines", dropped)
		}
	}
}

func (l *logForwarder) close() {
	close(l.lines)
	<-l.stopped
}
