package httpapi

import (
	"bytes"
	"context"
	"log"
	"log/slog"
	"sync"
	"time"
)

// sampleInterval is for how long further lines are suppressed after one has been logged.
const sampleInterval = 10 * time.Second

// Sparse returns a rate-limited Logger, for lines that anonymous clients can cause. Without it, one web page could
// fill the disk. It logs one line, suppresses all others for ten seconds, and then logs how many they were.
func Sparse(logger *slog.Logger) *slog.Logger {
	return slog.New(samplingHandler{logger.Handler(), &samplingState{suppressed: make(map[string]*int)}})
}

// sampleKey is the context key of a string by which lines are grouped. Each group has its own interval, so a noisy
// client does not keep the others out of the log.
type sampleKey struct{}

// maxSampleKeys is how many groups there may be. Further ones share one.
const maxSampleKeys = 16

type samplingHandler struct {
	slog.Handler
	*samplingState
}

type samplingState struct {
	mu         sync.Mutex
	suppressed map[string]*int // lines in the current interval, by group
}

func (h samplingHandler) Handle(ctx context.Context, r slog.Record) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	key, _ := ctx.Value(sampleKey{}).(string)
	if h.suppressed[key] == nil && len(h.suppressed) >= maxSampleKeys {
		key = ""
	}
	if suppressed := h.suppressed[key]; suppressed != nil {
		*suppressed++
		return nil
	}
	h.suppressed[key] = new(int)
	time.AfterFunc(sampleInterval, func() { h.endInterval(key, r.Level, r.Message) })
	return h.Handler.Handle(ctx, r)
}

// endInterval logs how many lines were suppressed after the one with that message.
func (h samplingHandler) endInterval(key string, level slog.Level, message string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if suppressed := *h.suppressed[key]; suppressed > 0 {
		r := slog.NewRecord(time.Now(), level, "similar log lines were suppressed", 0)
		r.Add("after", message, "lines", suppressed)
		_ = h.Handler.Handle(context.Background(), r) // as slog.Logger does
	}
	delete(h.suppressed, key)
}

func (h samplingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return samplingHandler{h.Handler.WithAttrs(attrs), h.samplingState}
}

func (h samplingHandler) WithGroup(name string) slog.Handler {
	return samplingHandler{h.Handler.WithGroup(name), h.samplingState}
}

// errorLog receives the log lines of net/http. Anonymous clients can cause most of them, such as TLS errors. A panic
// is a bug in this program, so panics are a group of their own, and no other line suppresses their stack.
type errorLog struct{ *slog.Logger }

func newErrorLog(logger *slog.Logger) *log.Logger { return log.New(errorLog{Sparse(logger)}, "", 0) }

// Write is called by log.Logger, with one line at a time.
func (l errorLog) Write(line []byte) (int, error) {
	ctx := context.Background()
	if bytes.HasPrefix(line, []byte("http: panic serving ")) {
		ctx = context.WithValue(ctx, sampleKey{}, "panic")
	}
	l.WarnContext(ctx, string(bytes.TrimSuffix(line, []byte("\n"))))
	return len(line), nil
}
