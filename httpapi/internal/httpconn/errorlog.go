package httpconn

import (
	"bytes"
	"context"
	"log"
	"log/slog"

	"pipelinedht/partition/logsample"
)

// errorLog forwards net/http's log lines to a rate-limited logger, because anonymous clients can trigger most of them,
// such as TLS errors. Panics indicate bugs, so they have a separate rate limit and other lines cannot suppress them.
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
