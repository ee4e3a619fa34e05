package httpconn

import (
	"bytes"
	"context"
	"log"
	"log/slog"

	"pipelinedht/partition/logsample"
)

// errorLog receives the log lines of net/http. Anonymous clients can cause most of them, such as TLS errors. A panic
// is a bug in this program, so panics are a group of their own, and no other line suppresses their stack.
type errorLog struct{ *slog.Logger }

func newErrorLog(logger *slog.Logger) *log.Logger {
	return log.New(errorLog{logsample.Logger(logger)}, "", 0)
}

// Write is called by log.Logger, with one line at a time.
func (l errorLog) Write(line []byte) (int, error) {
	ctx := context.Background()
	if bytes.HasPrefix(line, []byte("http: panic serving ")) {
		ctx = logsample.WithGroup(ctx, "panic")
	}
	l.WarnContext(ctx, string(bytes.TrimSuffix(line, []byte("\n"))))
	return len(line), nil
}
