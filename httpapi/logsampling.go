package httpapi

import (
	"bytes"
	"context"
	"log"
	"log/slog"
	"sync"
	"time"
)

// sparsePeriod is how long a sparse log is quiet after a line.
const sparsePeriod = 10 * time.Second

// Sparse returns a Logger for lines that clients without any right can cause. Without it, one web page could
// fill the disk. It logs one line, and then nothing for ten seconds. After them it logs how many lines it has
// left out.
func Sparse(logger *slog.Logger) *slog.Logger {
	return slog.New(sparseHandler{logger.Handler(), &sparseState{quiet: make(map[string]*int)}})
}

// sparseKey is the key of a text in the context of a line. Lines with another text have a quiet time of their
// own. So a client that causes many lines does not keep the others out of the log.
type sparseKey struct{}

// maxSparse is how many texts may have a quiet time of their own. Further ones share one.
const maxSparse = 16

type sparseHandler struct {
	slog.Handler
	*sparseState
}

type sparseState struct {
	mu    sync.Mutex
	quiet map[string]*int // lines that were left out since the last one was logged, by their text
}

// Handle implements slog.Handler.
func (h sparseHandler) Handle(ctx context.Context, r slog.Record) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	key, _ := ctx.Value(sparseKey{}).(string)
	if h.quiet[key] == nil && len(h.quiet) >= maxSparse {
		key = ""
	}
	if leftOut := h.quiet[key]; leftOut != nil {
		*leftOut++
		return nil
	}
	h.quiet[key] = new(int)
	time.AfterFunc(sparsePeriod, func() { h.end(key, r.Level, r.Message) })
	return h.Handler.Handle(ctx, r)
}

// end logs how many lines were left out after one with that message.
func (h sparseHandler) end(key string, level slog.Level, message string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if leftOut := *h.quiet[key]; leftOut > 0 {
		r := slog.NewRecord(time.Now(), level, "similar log lines were suppressed", 0)
		r.Add("after", message, "lines", leftOut)
		_ = h.Handler.Handle(context.Background(), r) // as slog.Logger does
	}
	delete(h.quiet, key)
}

// WithAttrs implements slog.Handler.
func (h sparseHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return sparseHandler{h.Handler.WithAttrs(attrs), h.sparseState}
}

// WithGroup implements slog.Handler.
func (h sparseHandler) WithGroup(name string) slog.Handler {
	return sparseHandler{h.Handler.WithGroup(name), h.sparseState}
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
		ctx = context.WithValue(ctx, sparseKey{}, "panic")
	}
	l.WarnContext(ctx, string(bytes.TrimSuffix(line, []byte("\n"))))
	return len(line), nil
}
