package httpapi

import (
	"bytes"
	"context"
	"log"
	"log/slog"
	"sync"
	"time"
)

// sampleInterval is how long a sparse log is quiet after a line.
const sampleInterval = 10 * time.Second

// Sparse returns a Logger for lines that clients without any right can cause. Without it, one web page could
// fill the disk. It logs one line, and then nothing for ten seconds. After them it logs how many lines it has
// left out.
func Sparse(logger *slog.Logger) *slog.Logger {
	return slog.New(samplingHandler{logger.Handler(), &samplingState{suppressed: make(map[string]*int)}})
}

// sampleKey is the key of a text in the context of a line. Lines with another text have a quiet time of their
// own. So a client that causes many lines does not keep the others out of the log.
type sampleKey struct{}

// maxSampleKeys is how many texts may have a quiet time of their own. Further ones share one.
const maxSampleKeys = 16

type samplingHandler struct {
	slog.Handler
	*samplingState
}

type samplingState struct {
	mu         sync.Mutex
	suppressed map[string]*int // lines that were left out since the last one was logged, by their text
}

// Handle implements slog.Handler.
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

// endInterval logs how many lines were left out after one with that message.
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

// WithAttrs implements slog.Handler.
func (h samplingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return samplingHandler{h.Handler.WithAttrs(attrs), h.samplingState}
}

// WithGroup implements slog.Handler.
func (h samplingHandler) WithGroup(name string) slog.Handler {
	return samplingHandler{h.Handler.WithGroup(name), h.samplingState}
}

// errorLog gets the log lines of net/http. Clients without a right can cause most of them, such as errors of
// TLS. A panic is a mistake in this program. Panics have a quiet time of their own, so that no other line
// keeps their stack out.
type errorLog struct{ *slog.Logger }

func newErrorLog(logger *slog.Logger) *log.Logger { return log.New(errorLog{Sparse(logger)}, "", 0) }

// Write implements io.Writer for log.Logger, which writes one line at a time.
func (l errorLog) Write(line []byte) (int, error) {
	ctx := context.Background()
	if bytes.HasPrefix(line, []byte("http: panic serving ")) {
		ctx = context.WithValue(ctx, sampleKey{}, "panic")
	}
	l.WarnContext(ctx, string(bytes.TrimSuffix(line, []byte("\n"))))
	return len(line), nil
}
