package logsample

import (
	"context"
	"log/slog"
	"time"
)

const (
	// loggerInterval is for how long a Logger suppresses lines after it has logged one.
	loggerInterval = 10 * time.Second
	// maxGroups is how many groups a Logger limits separately. Additional groups share one limit.
	maxGroups = 16
)

// Logger returns a rate-limited Logger, for lines that anonymous clients can cause. Without it, one web page could
// fill the disk. It logs one line, suppresses all others for ten seconds, and then logs how many they were.
func Logger(logger *slog.Logger) *slog.Logger {
	return slog.New(handler{logger.Handler(), new(Limiter[string])})
}

type groupKey struct{}

// WithGroup returns a context whose lines a Logger rate-limits separately, so that one noisy client does not suppress
// the lines about other clients.
func WithGroup(ctx context.Context, group string) context.Context {
	return context.WithValue(ctx, groupKey{}, group)
}

type handler struct {
	slog.Handler
	groups *Limiter[string]
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	h.groups.mu.Lock()
	defer h.groups.mu.Unlock()

	group, _ := ctx.Value(groupKey{}).(string)
	if _, ok := h.groups.suppressed[group]; !ok && len(h.groups.suppressed) >= maxGroups {
		group = ""
	}

	logCount := func(suppressed int) {
		if suppressed > 0 {
			count := slog.NewRecord(time.Now(), r.Level, "similar log lines were suppressed", 0)
			count.Add("after", r.Message, "lines", suppressed)
			_ = h.Handler.Handle(context.Background(), count) // slog.Logger ignores this error too
		}
	}
	if !h.groups.allowLocked(group, loggerInterval, logCount) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.groups}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.groups}
}
