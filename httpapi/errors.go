package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"unicode"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/txn"
)

// httpError is an error with the status of its response.
type httpError struct {
	status int
	err    error
	footer string // further lines of a plain-text response
	body   []byte // if not nil, it replaces the text of err, and the handler has set its headers
	number *int64 // the key's current number: the whole body, or in JSON a member of the problem
}

func (e *httpError) Error() string { return e.err.Error() }
func (e *httpError) Unwrap() error { return e.err }

func httpErrorf(status int, format string, args ...any) error {
	return &httpError{status: status, err: fmt.Errorf(format, args...)}
}

// errNotModified makes writeError respond 304, without a body.
var errNotModified = httpErrorf(http.StatusNotModified, "not modified")

// errSeeConsole makes writeError respond 303, without a body.
var errSeeConsole = httpErrorf(http.StatusSeeOther, "see the console")

// errNoValue is for a key without a value, if that is an error.
var errNoValue = httpErrorf(http.StatusNotFound, "the key has no value")

// codeStatuses maps the refusals of the service layer to statuses.
var codeStatuses = map[kv.Code]int{
	kv.Invalid:          http.StatusBadRequest,
	kv.Unauthenticated:  http.StatusUnauthorized,
	kv.PermissionDenied: http.StatusForbidden,
	kv.KeyTooLong:       http.StatusRequestURITooLong,
	kv.ValueTooLarge:    http.StatusRequestEntityTooLarge,
	kv.WrongCluster:     http.StatusMisdirectedRequest,
	kv.Locked:           http.StatusLocked,
	kv.NotLockHolder:    http.StatusConflict,
	kv.Skipped:          http.StatusFailedDependency,
	kv.SlowReader:       http.StatusRequestTimeout,
	kv.Unsupported:      http.StatusNotImplemented,
	kv.KeyReused:        http.StatusUnprocessableEntity,
}

// statuses maps all other errors to statuses. The first match is used, and its advice is appended to the text.
var statuses = []struct {
	err    error
	status int
	advice string
}{
	{partition.ErrUnknown, http.StatusGatewayTimeout, "; read before you try again"},
	{partition.ErrNoSpace, http.StatusServiceUnavailable, ""},
	{partition.ErrNodesMissing, http.StatusServiceUnavailable, ""},
	{partition.ErrUnavailable, http.StatusServiceUnavailable, "; try again"},
	{partition.ErrNotPrimary, http.StatusServiceUnavailable, "; try again"},
	{partition.ErrOldID, http.StatusServiceUnavailable, "; try again"},
	{txn.ErrViewLost, http.StatusGone, ""},
	{ErrJoin, http.StatusBadRequest, ""},
	{ErrConflict, http.StatusConflict, ""},
	{ErrNoPeer, http.StatusNotFound, ""},
	{context.DeadlineExceeded, http.StatusServiceUnavailable, ": timed out; try again"},
	{context.Canceled, http.StatusServiceUnavailable, ": the client disconnected"},
}

// statusOf returns the status for err, and the text for the user.
func statusOf(err error) (status int, detail string) {
	var e *httpError
	if errors.As(err, &e) {
		return e.status, e.Error()
	}
	if refusal, ok := errors.AsType[*kv.Error](err); ok {
		return cmp.Or(codeStatuses[refusal.Code], http.StatusInternalServerError), refusal.Error()
	}
	for _, s := range statuses {
		if errors.Is(err, s.err) {
			return s.status, err.Error() + s.advice
		}
	}
	return http.StatusInternalServerError, err.Error()
}

// hasStatus reports whether err says with which status it is to be reported.
func hasStatus(err error) bool {
	_, isHTTP := errors.AsType[*httpError](err)
	_, isRefusal := errors.AsType[*kv.Error](err)
	return isHTTP || isRefusal
}

// problem is the body of an error in JSON (RFC 9457).
type problem struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	Detail string `json:"detail"`
	Value  *int64 `json:"value,omitempty"` // the current number, if an add was refused
}

// writeError responds with err, as one line of text or as a problem in JSON, and returns the status.
func writeError(w http.ResponseWriter, r *http.Request, err error) int {
	status, detail := statusOf(err)
	h := w.Header()
	switch status {
	case http.StatusNotModified, http.StatusSeeOther:
		w.WriteHeader(status)
		return status
	case http.StatusServiceUnavailable:
		h.Set("Retry-After", "1") // seconds
		if r.Method == http.MethodGet && r.URL.Path == "/db" && wantsEvents(r.Header) && isWatch(r) {
			refuseEventSource(w, status, detail)
			return status
		}
	case http.StatusGatewayTimeout:
		setHeader(w, "DHT-Outcome", "unknown")
	case http.StatusUnauthorized:
		h["Www-Authenticate"] = []string{"Bearer"}
		if r.Header["X-Requested-With"] == nil { // a page that sends this header prompts its user itself
			// Basic makes a browser prompt its user.
			h["Www-Authenticate"] = []string{`Basic realm="dht", charset="UTF-8"`, "Bearer"}
		}
	case http.StatusMisdirectedRequest:
		if wrong, ok := errors.AsType[*kv.WrongClusterError](err); ok {
			setHeader(w, clusterHeader, wrong.Current.String())
		}
	case http.StatusRequestEntityTooLarge, http.StatusRequestURITooLong:
		// Otherwise net/http would wait for the rest of the body before it responds.
		if r.ContentLength != 0 {
			h.Set("Connection", "close")
		}
	}
	var e *httpError
	if !errors.As(err, &e) {
		e = new(httpError)
	}
	body := e.body
	if body == nil {
		body = e.format(h, wantsJSON(r.Header), status, detail)
	}
	h.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	w.Write(body)
	return status
}

// format returns the body of an error, and sets its Content-Type.
func (e *httpError) format(h http.Header, asJSON bool, status int, detail string) []byte {
	if asJSON {
		h.Set("Content-Type", "application/problem+json")
		// A struct of strings and a number can always be encoded.
		body, _ := json.Marshal(problem{"about:blank", http.StatusText(status), status, detail, e.number})
		return append(body, '\n')
	}
	h.Set("Content-Type", "text/plain; charset=utf-8")
	if e.number != nil {
		return strconv.AppendInt(nil, *e.number, 10)
	}
	line := strings.Map(func(c rune) rune { // some control characters are commands to a terminal
		if unicode.IsControl(c) {
			return ' '
		}
		return c
	}, detail)
	return []byte(line + "\n" + e.footer)
}

// shorten truncates a client's text so that it fits into an error message.
func shorten(s string) string {
	const maxLen = 80
	if len(s) > maxLen {
		return s[:maxLen] + "..."
	}
	return s
}
