package httpapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/txn"
)

// problem is what a client learns of an error, and the error's body in JSON (RFC 9457).
type problem struct {
	Type       string `json:"type"`
	Title      string `json:"title"`
	Status     int    `json:"status"`
	Code       string `json:"code"` // from package errcode
	Detail     string `json:"detail"`
	Line       int    `json:"line,omitempty"`       // of a transaction
	Permission string `json:"permission,omitempty"` // that the client lacks
	Value      *int64 `json:"value,omitempty"`      // the current number, if an add was refused
}

// defaultCodes has the code of an httpError that names none.
var defaultCodes = map[int]string{
	http.StatusBadRequest:            errcode.BadRequest,
	http.StatusForbidden:             errcode.Forbidden,
	http.StatusNotFound:              errcode.NotFound,
	http.StatusMethodNotAllowed:      errcode.NoRoute,
	http.StatusNotAcceptable:         errcode.BadRequest,
	http.StatusRequestTimeout:        errcode.TooSlow,
	http.StatusPreconditionFailed:    errcode.ConditionFailed,
	http.StatusRequestEntityTooLarge: errcode.TooLarge,
	http.StatusUnsupportedMediaType:  errcode.BadRequest,
	http.StatusLocked:                errcode.Locked,
	http.StatusFailedDependency:      errcode.Skipped,
	http.StatusNotImplemented:        errcode.Unsupported,
	http.StatusServiceUnavailable:    errcode.Unavailable,
	http.StatusGatewayTimeout:        errcode.OutcomeUnknown,
}

// refusals classifies the refusals of the service layer.
var refusals = map[kv.Code]struct {
	status int
	code   string
}{
	kv.Invalid:              {http.StatusBadRequest, errcode.BadRequest},
	kv.NoToken:              {http.StatusUnauthorized, errcode.NoToken},
	kv.Unauthenticated:      {http.StatusUnauthorized, errcode.Unauthenticated},
	kv.PermissionDenied:     {http.StatusForbidden, errcode.Forbidden},
	kv.KeyTooLong:           {http.StatusRequestURITooLong, errcode.TooLarge},
	kv.ValueTooLarge:        {http.StatusRequestEntityTooLarge, errcode.ValueTooLarge},
	kv.TooLarge:             {http.StatusRequestEntityTooLarge, errcode.TooLarge},
	kv.WrongCluster:         {http.StatusMisdirectedRequest, errcode.WrongCluster},
	kv.Locked:               {http.StatusLocked, errcode.Locked},
	kv.NotLockHolder:        {http.StatusConflict, errcode.Locked},
	kv.Skipped:              {http.StatusFailedDependency, errcode.Skipped},
	kv.SlowReader:           {http.StatusRequestTimeout, errcode.TooSlow},
	kv.Unsupported:          {http.StatusNotImplemented, errcode.Unsupported},
	kv.IdempotencyKeyReused: {http.StatusUnprocessableEntity, errcode.IdempotencyKeyReused},
}

// sentinels classifies all other errors. The first match is used, and its advice is appended to the text.
var sentinels = []struct {
	err    error
	status int
	code   string
	advice string
}{
	{partition.ErrUnknown, http.StatusGatewayTimeout, errcode.OutcomeUnknown, "; read before you try again"},
	{admin.ErrLeft, http.StatusServiceUnavailable, errcode.LeftCluster, ""},
	{admin.ErrLeaveStalled, http.StatusServiceUnavailable, errcode.LeaveStalled, ""},
	{partition.ErrNoSpace, http.StatusServiceUnavailable, errcode.NoSpace, ""},
	{partition.ErrNodesMissing, http.StatusServiceUnavailable, errcode.NodesMissing, ""},
	{partition.ErrDamaged, http.StatusServiceUnavailable, errcode.Unavailable, ""},
	{errors.ErrUnsupported, http.StatusServiceUnavailable, errcode.Unsupported, ""},
	{partition.ErrUnavailable, http.StatusServiceUnavailable, errcode.Unavailable, "; try again"},
	{partition.ErrNotPrimary, http.StatusServiceUnavailable, errcode.Unavailable, "; try again"},
	{partition.ErrOldID, http.StatusServiceUnavailable, errcode.Unavailable, "; try again"},
	{txn.ErrViewLost, http.StatusGone, errcode.ViewLost, ""},
	{txn.ErrChangesLost, http.StatusGone, errcode.ChangesLost, ": read its whole view"},
	{ErrJoin, http.StatusBadRequest, errcode.BadRequest, ""},
	{ErrConflict, http.StatusConflict, errcode.Conflict, ""},
	{ErrNoPeer, http.StatusNotFound, errcode.NotFound, ""},
	{context.DeadlineExceeded, http.StatusServiceUnavailable, errcode.Unavailable, ": timed out; try again"},
	{context.Canceled, http.StatusServiceUnavailable, errcode.Unavailable, ": the client disconnected"},
}

// problemOf describes err for a client.
func problemOf(err error) problem {
	p := classify(err)
	p.Status = cmp.Or(p.Status, http.StatusInternalServerError)
	p.Code = cmp.Or(p.Code, defaultCodes[p.Status], errcode.Internal)
	p.Type = "about:blank"
	p.Title = http.StatusText(p.Status)
	if refusal, ok := errors.AsType[*kv.Error](err); ok {
		p.Permission = refusal.Permission
	}
	return p
}

// classify returns what err itself says of its problem.
func classify(err error) problem {
	if e, ok := errors.AsType[*httpError](err); ok {
		return problem{Status: e.status, Code: e.code, Detail: e.Error(), Line: e.line}
	}
	if refusal, ok := errors.AsType[*kv.Error](err); ok {
		kind := refusals[refusal.Code]
		return problem{Status: kind.status, Code: kind.code, Detail: refusal.Error()}
	}
	for _, s := range sentinels {
		if errors.Is(err, s.err) {
			return problem{Status: s.status, Code: s.code, Detail: err.Error() + s.advice}
		}
	}
	return problem{Detail: err.Error()}
}

// setHeaders repeats what programs need in headers, because the body may be text, or absent as for HEAD.
func (p *problem) setHeaders(w http.ResponseWriter) {
	setHeader(w, errcode.Header, p.Code)
	if p.Line != 0 {
		setHeader(w, errcode.LineHeader, strconv.Itoa(p.Line))
	}
	if p.Permission != "" {
		setHeader(w, errcode.PermissionHeader, p.Permission)
	}
}
