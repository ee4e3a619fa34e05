package client

import (
	"fmt"
	"net/http"
	"strings"

	"pipelinedht/httpapi/errcode"
)

// Releases before 0.9.0 send no error codes, so this file derives the codes from their messages.

// olderErrors maps the errors of releases before 0.9.0 to codes. It lists errors whose status alone is ambiguous, and
// errors that a proxy would not send. The first match wins.
var olderErrors = []struct {
	status int
	text   string // a substring of the message
	code   string
}{
	{http.StatusUnauthorized, "send a token", errcode.NoToken},
	{http.StatusUnauthorized, ": this needs ", errcode.Unauthenticated},
	{http.StatusNotFound, "there is no /dht/", errcode.NoRoute},
	{http.StatusMethodNotAllowed, "DELETE is not ", errcode.NoRoute},
	{http.StatusGone, "", errcode.ViewLost},
	{http.StatusRequestEntityTooLarge, "a write that waits", errcode.TooLarge},
	{http.StatusRequestEntityTooLarge, "value of ", errcode.ValueTooLarge},
	{http.StatusMisdirectedRequest, "", errcode.WrongCluster},
	{http.StatusServiceUnavailable, "has left its cluster", errcode.LeftCluster},
	{http.StatusServiceUnavailable, "the leave cannot finish", errcode.LeaveStalled},
	{http.StatusServiceUnavailable, "an older release", errcode.Unsupported},
}

// deriveCode fills in Code, Line and Permission from the text of an error that has come without a code.
func (e *Error) deriveCode() {
	if e.Code != "" {
		return
	}

	for _, known := range olderErrors {
		if e.Status == known.status && strings.Contains(e.Detail, known.text) {
			e.Code = known.code
			break
		}
	}

	_, _ = fmt.Sscanf(e.Detail, "line %d", &e.Line) // most errors have no line number
	_, needed, _ := strings.Cut(e.Detail, ": this needs ")
	if needed != "a token" {
		e.Permission, _, _ = strings.Cut(needed, ";")
	}
}
