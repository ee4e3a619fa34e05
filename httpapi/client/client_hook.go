package client

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"pipelinedht/httpapi/frame"
)

// Call describes one call to [Client.Hook]. It never contains a value, a result or a token.
//
// A call is reported once, however many attempts it takes. Update and the locks report the calls that they make, List
// reports each page, and Watch, Follow and Cache report their start, up to the first event. Nothing is reported for the
// renewals of a lock, for probes, for backups and restores, or for the administration of the cluster.
type Call struct {
	// Operation is get, put, delete, add, renew, wait, list, count, delete_prefix, batch, atomic or watch.
	Operation string
	Key       string // of an operation on one key
	Prefix    string // of list, count, delete_prefix and watch

	// Header takes extra headers for the call's requests, such as traceparent. Add them before the hook returns. The Client
	// ignores invalid headers, and those that could change the meaning of a request, such as Authorization and If-Match.
	Header http.Header

	// Outcome and Code classify the error that the call returns. They are set when the call has ended.
	Outcome Outcome
	Code    string // like Error.Code
}

// Outcome says how a call has ended.
type Outcome string

// The outcomes of a call.
const (
	OutcomeOK              Outcome = "ok"
	OutcomeConditionFailed Outcome = "condition_failed" // see ErrCondition
	OutcomeNotDone         Outcome = "not_done"         // any other ErrNotDone
	OutcomeUnknown         Outcome = "unknown"          // see ErrUnknown
)

// hookedCall is a call of whose start the hook has been told. It is nil if there is no hook.
type hookedCall struct {
	Call
	done func() // the hook's result; nil if there is none, or once it has run
}

// beginCall tells the hook of a call, and adds the hook's headers to s. So s must not be used for a later call.
func (s *session) beginCall(ctx context.Context, call Call) *hookedCall {
	if s.hook == nil {
		return nil
	}

	h := &hookedCall{Call: call}
	h.Header = make(http.Header)
	runHook(func() { h.done = s.hook(ctx, &h.Call) })
	s.hookFields = allowedFields(h.Header)
	return h
}

// end tells the hook that the call has ended with *err, unless it has been told before. The pointer is for defer.
func (h *hookedCall) end(err *error) {
	if h == nil || h.done == nil {
		return
	}

	h.Outcome, h.Code = outcomeOf(*err), codeOf(*err)
	runHook(h.done)
	h.done = nil
}

func outcomeOf(err error) Outcome {
	switch {
	case err == nil:
		return OutcomeOK
	case errors.Is(err, ErrUnknown):
		return OutcomeUnknown
	case errors.Is(err, ErrCondition):
		return OutcomeConditionFailed
	}
	return OutcomeNotDone
}

// runHook calls f, and logs its panic. If the panic went on, the caller could not tell whether its write took effect.
func runHook(f func()) {
	defer func() {
		if cause := recover(); cause != nil {
			slog.Error("pipelinedht: Client.Hook has panicked", "panic", cause)
		}
	}()
	f()
}

// The headers with these canonical names and prefixes belong to the Client or to HTTP.
var (
	reservedHeaders = []string{
		"Authorization", "Connection", "Expect", "Host", "Idempotency-Key", "Keep-Alive", "Last-Event-Id", "Prefer", "Priority",
		"Range", "Te", "Trailer", "Transfer-Encoding", "Upgrade", "User-Agent",
	}
	reservedPrefixes = []string{"Accept", "Content-", "Dht-", "If-", "Proxy-"}
)

// allowedFields returns the headers of a hook that may be sent.
func allowedFields(h http.Header) (fields []field) {
	for name, values := range h {
		name = http.CanonicalHeaderKey(name)
		hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
		if !frame.IsValidName(name) || slices.Contains(reservedHeaders, name) || slices.ContainsFunc(reservedPrefixes, hasPrefix) {
			continue
		}

		for _, value := range values {
			if frame.IsValidValue(value) {
				fields = append(fields, field{name, value})
			}
		}
	}
	return fields
}
