package node

import (
	"context"
	"log/slog"
	"time"

	"pipelinedht/partition/logsample"
)

// queuedLog is a slog.Handler that passes records to the wrapped handler in the background, so that a blocked handler
// cannot stall the node.
type queuedLog struct {
	slog.Handler
	queue *logsample.Queue[queuedRecord]
}

type queuedRecord struct {
	to     slog.Handler
	record slog.Record
}

// recordBytes estimates the memory of a queuedRecord.
const recordBytes = 1 << 10

func (l queuedLog) Handle(_ context.Context, r slog.Record) error {
	// Format slices and structs now, because the caller may modify them after Handle returns.
	frozen := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	for attr := range r.Attrs {
		attr.Value = attr.Value.Resolve()
		_, isError := attr.Value.Any().(error)
		if attr.Value.Kind() == slog.KindAny && !isError {
			attr.Value = slog.StringValue(attr.Value.String())
		}
		frozen.AddAttrs(attr)
	}

	l.queue.Add(queuedRecord{l.Handler, frozen}, recordBytes)
	return nil
}

func (l queuedLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return queuedLog{l.Handler.WithAttrs(attrs), l.queue}
}

func (l queuedLog) WithGroup(name string) slog.Handler {
	return queuedLog{l.Handler.WithGroup(name), l.queue}
}

// writeRecords ignores errors, as slog.Logger does.
func writeRecords(records []queuedRecord, dropped int) {
	for _, r := range records {
		_ = r.to.Handle(context.Background(), r.record)
	}

	if dropped > 0 {
		notice := slog.NewRecord(time.Now(), slog.LevelWarn, "lines were dropped here, because the log output was too slow", 0)
		notice.Add("lines", dropped)
		_ = records[0].to.Handle(context.Background(), notice)
	}
}
