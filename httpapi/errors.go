package httpapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"unicode"

	"pipelinedht/partition/kv"
)

// httpError is an error with the status of its response.
type httpError struct {
	status  int
	code    string // from package errcode; empty selects the default for status
	subcode string // from package errcode; empty selects the subcode of err
	line    int    // the transaction line that failed, starting at 1; 0 if not applicable
	err     error
	footer  string // extra lines appended to a plain-text response
	body    []byte // if not nil, sent instead of err's message; the handler sets the content headers
	number  *int64 // a counter's current value after a failed add; sent as the text body or as problem.Value
}

func (e *httpError) Error() string { return e.err.Error() }
func (e *httpError) Unwrap() error { return e.err }

func httpErrorf(status int, format string, args ...any) error {
	return &httpError{status: status, err: fmt.Errorf(format, args...)}
}

// codedErrorf is httpErrorf for an error whose code is not the default of its status.
func codedErrorf(status int, code, format string, args ...any) error {
	return &httpError{status: status, code: code, err: fmt.Errorf(format, args...)}
}

// errNotModified makes writeError respond 304, without a body.
var errNotModified = httpErrorf(http.StatusNotModified, "not modified")

// errSeeConsole redirects a browser to the web console: writeError responds 303, without a body. The handler sets
// Location.
var errSeeConsole = httpErrorf(http.StatusSeeOther, "see the console")

// errNoValue reports a missing key to clients that expect 404.
var errNoValue = httpErrorf(http.StatusNotFound, "the key has no value")

// hasStatus reports whether err is of a type that determines its own HTTP status.
func hasStatus(err error) bool {
	_, isHTTP := errors.AsType[*httpError](err)
	_, isServiceErr := errors.AsType[*kv.Error](err)
	return isHTTP || isServiceErr
}

// writeError responds with err, as one line of text or as JSON problem details (RFC 9457), and returns the status.
func writeError(w http.ResponseWriter, r *http.Request, err error) int {
	p := problemOf(err)
	status := p.Status
	h := w.Header()
	if status == http.StatusNotModified || status == http.StatusSeeOther {
		w.WriteHeader(status)
		return status
	}

	p.setHeaders(w)
	switch status {
	case http.StatusServiceUnavailable:
		h.Set("Retry-After", "1") // seconds
		if r.Method == http.MethodGet && r.URL.Path == "/db" && wantsEvents(r.Header) && isWatch(r) {
			rejectEventSource(w, err)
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
		body = e.format(h, wantsJSON(r.Header), p)
	}

	setLength(h, len(body))
	w.WriteHeader(status)
	w.Write(body)
	return status
}

// format returns the body of an error, and sets its Content-Type.
func (e *httpError) format(h http.Header, asJSON bool, p problem) []byte {
	if asJSON {
		h.Set("Content-Type", "application/problem+json")
		p.Value = e.number
		body, _ := json.Marshal(p) // strings and numbers can always be encoded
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
	}, p.Detail)
	return []byte(line + "\n" + e.footer)
}
