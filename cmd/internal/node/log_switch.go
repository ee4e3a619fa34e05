package node

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
)

// logSwitch is a slog.Handler whose destination can be replaced, also for the loggers that were derived from it.
type logSwitch struct {
	target  *atomic.Pointer[slog.Handler]
	derived []func(slog.Handler) slog.Handler // the calls of WithAttrs and WithGroup so far
}

func newLogSwitch(target slog.Handler) logSwitch {
	s := logSwitch{target: new(atomic.Pointer[slog.Handler])}
	s.set(target)
	return s
}

func (s logSwitch) set(target slog.Handler) { s.target.Store(&target) }

func (s logSwitch) Enabled(ctx context.Context, level slog.Level) bool {
	return (*s.target.Load()).Enabled(ctx, level)
}

func (s logSwitch) Handle(ctx context.Context, r slog.Record) error {
	h := *s.target.Load()
	for _, derive := range s.derived {
		h = derive(h)
	}
	return h.Handle(ctx, r)
}

func (s logSwitch) WithAttrs(attrs []slog.Attr) slog.Handler {
	return s.with(func(h slog.Handler) slog.Handler { return h.WithAttrs(slices.Clone(attrs)) }) // h may modify them
}

func (s logSwitch) WithGroup(name string) slog.Handler {
	return s.with(func(h slog.Handler) slog.Handler { return h.WithGroup(name) })
}

func (s logSwitch) with(derive func(slog.Handler) slog.Handler) logSwitch {
	return logSwitch{s.target, append(slices.Clip(s.derived), derive)}
}

// provisionalLog returns a log handler for use until the node's name has been read from the store. It tags lines with
// the configured name, if there is one.
func (c Config) provisionalLog() logSwitch {
	log := c.Logger
	if name, err := c.resolveName(""); err == nil && name != "" {
		log = log.With("name", name)
	}
	return newLogSwitch(log.Handler())
}
