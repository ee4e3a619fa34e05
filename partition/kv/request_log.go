package kv

import (
	"cmp"
	"context"
	"encoding/base64"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/latency"
	"pipelinedht/partition/logsample"
)

// AccessLog selects the operations that are written to the access log. The zero value means LogOff.
type AccessLog string

const (
	LogOff    AccessLog = "off"
	LogWrites AccessLog = "writes"
	LogAll    AccessLog = "all"
)

const (
	// slowAfter is how long a request may take before it is logged.
	slowAfter = time.Second
	// slowShownFor is how long the status shows a slow request.
	slowShownFor = 5 * time.Minute
)

// requestLog writes the access log and the slow log. Neither log contains values or tokens.
type requestLog struct {
	access   AccessLog
	handler  slog.Handler
	sampled  *slog.Logger
	lastSlow atomic.Pointer[SlowRequest]
}

// logAccess writes one access log line. It ignores the log level, because the operator has explicitly enabled the
// access log.
func (l *requestLog) logAccess(from Source, op Operation) {
	key := slog.String("key", op.Key[:min(len(op.Key), MaxLegacyKey)])
	if !isText(op.Key) {
		key = slog.String("key64", base64.StdEncoding.EncodeToString([]byte(key.Value.String())))
	}

	const maxAttrs = 10
	attrs := make([]slog.Attr, 0, maxAttrs)
	attrs = append(attrs, slog.String("op", op.Verb.String()), key, slog.String("result", cmp.Or(op.Code, op.Result.String())))
	attrs = appendClient(attrs, from)
	attrs = append(attrs, slog.Duration("took", op.Took.Round(time.Microsecond)))
	if op.Version != 0 { // as a string, because some readers of JSON logs round long numbers
		attrs = append(attrs, slog.String("version", strconv.FormatUint(uint64(op.Version), 10)))
	}
	if op.Repeated {
		attrs = append(attrs, slog.Bool("repeated", true))
	}
	attrs = appendTraceID(attrs, from)

	line := slog.NewRecord(time.Now(), slog.LevelInfo, "access", 0)
	line.AddAttrs(attrs...)
	_ = l.handler.Handle(context.Background(), line) // slog.Logger ignores this error too
}

func appendClient(attrs []slog.Attr, from Source) []slog.Attr {
	client := from.Client()
	attrs = append(attrs, slog.String("client", asText(client.Name)), slog.String("from", client.Address))
	claimed := from.ForwardedFor()
	if claimed != "" {
		attrs = append(attrs, slog.String("forwarded_for", asText(claimed)))
	}
	return attrs
}

func appendTraceID(attrs []slog.Attr, from Source) []slog.Attr {
	id := from.TraceID()
	if id == "" {
		return attrs
	}
	return append(attrs, slog.String("trace_id", id))
}

// SlowRequest describes a request that took over a second although it was not expected to wait. It contains no key, so
// it is safe to show to anyone who may read the status.
type SlowRequest struct {
	At        time.Time `json:"at"` // when the request ended
	Op        string    `json:"op"`
	Seconds   float64   `json:"seconds"`
	Primary   string    `json:"primary,omitempty"`
	WaitedFor string    `json:"waited_for"`
}

// LogIfSlow writes a request to the slow log if it took longer than slowAfter. For a batch or transaction, request.Key
// is the key of the first operation.
func (s *Service) LogIfSlow(from Source, request Operation, trace *latency.Trace) {
	if request.Took <= slowAfter || from.MayWait() {
		return
	}

	op := request.Verb.String()
	wait := trace.Longest(request.Took)
	level := slog.LevelInfo
	if wait.What != latency.Unexplained { // an unexplained delay may just be a slow client, so it gets no warning
		level = slog.LevelWarn
		s.log.lastSlow.Store(&SlowRequest{At: time.Now(), Op: op, Seconds: request.Took.Seconds(), Primary: wait.Primary, WaitedFor: wait.What})
	}

	attrs := []slog.Attr{
		slog.String("op", op),
		slog.Duration("took", request.Took.Round(time.Millisecond)),
		slog.String("waited_for", wait.What),
		slog.Duration("waited", wait.Took.Round(time.Millisecond)),
		slog.String("primary", wait.Primary),
		slog.String("folder", firstFolder(request.Key)),
		slog.String("result", cmp.Or(request.Code, request.Result.String())),
	}
	attrs = appendClient(attrs, from)
	attrs = appendTraceID(attrs, from)

	// Rate-limit each cause separately, so that a frequent cause does not hide the others. All kinds of retry count as
	// one cause.
	cause, _, _ := strings.Cut(wait.What, ":")
	ctx := logsample.WithGroup(context.Background(), cause)
	s.log.sampled.LogAttrs(ctx, level, "slow request", attrs...)
}

// LastSlowRequest returns the latest slow request with a known cause, or nil if there was none within slowShownFor.
func (s *Service) LastSlowRequest() *SlowRequest {
	last := s.log.lastSlow.Load()
	if last == nil || time.Since(last.At) > slowShownFor {
		return nil
	}
	return last
}

// firstFolder returns a key up to its first delimiter, or "" if it has none. The rest may be a secret.
func firstFolder(key string) string { return asText(key[:strings.IndexAny(key, "/:")+1]) }

// asText prepares client-supplied text for logging. It truncates the text and replaces C1 control characters, which
// JSON logs do not escape.
func asText(text string) string {
	return strings.Map(func(r rune) rune {
		if isC1(r) {
			return '?'
		}
		return r
	}, excerpt.Of(text))
}
