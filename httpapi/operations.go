package httpapi

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/internal/syntax"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/latency"
	"pipelinedht/partition/txn"
)

// observation tracks one request to /db or /db/{key}, and reports its operations to the service layer for metrics and
// logging. It serves as the request's context and implements kv.Source.
type observation struct {
	latency.Trace
	service  *kv.Service
	request  *http.Request
	identity kv.Identity
	verb     kv.Verb
	mayWait  bool
	key      string
	version  partition.Timestamp // see observeWrite
	repeated bool
	// firstOpKey is the key of the first reported operation of a batch or transaction. If it is nil, finish reports the
	// request itself as one operation.
	firstOpKey atomic.Pointer[string]
}

type observationKey struct{}

// newObservation returns an observation derived from ctx. Its request field is a copy of r with the observation as
// context. The connection layer reuses that copy, which saves two allocations per single-key request.
func (s *Server) newObservation(ctx context.Context, r *http.Request) *observation {
	o := &observation{service: s.service}
	o.Context = ctx
	o.identity.Within = identityOf(ctx)
	o.request = r.WithContext(o)
	return o
}

// prepareRequest returns a copy of r with an observation (per-request metrics state) as its context. The connection
// layer reuses the copy for many requests, so that they need not allocate their own.
func (s *Server) prepareRequest(ctx context.Context, r *http.Request) *http.Request {
	return s.newObservation(ctx, r).request
}

// observe starts tracking r, or returns nil if r is not an operation on keys. The caller must pass the observation's
// request to the handler instead of r.
func (s *Server) observe(r *http.Request, route, key string) *observation {
	verb, isKnown := verbOf(r.Method)
	if !isKnown || (route != keyRoute && route != "/db") {
		return nil
	}

	o, isReused := r.Context().(*observation)
	if !isReused || route != keyRoute {
		o = s.newObservation(r.Context(), r)
	}

	o.Trace.Reset()
	o.identity.Reset()
	o.verb = verb
	o.key = key
	o.version = 0
	o.repeated = false

	if route == keyRoute {
		o.mayWait = syntax.PreferredWait(r.Header) > 0
		if verb == kv.VerbPut && r.URL.RawQuery != "" && r.URL.Query().Has(addQuery) {
			o.verb = kv.VerbAdd
		}
		return o
	}

	query := r.URL.Query()
	isOn := func(name string) bool { return query.Has(name) && !isOff(query.Get(name)) }
	o.key = query.Get("prefix")
	switch {
	case verb == kv.VerbDelete:
		o.verb = kv.VerbDeletePrefix
		o.mayWait = true
	case verb != kv.VerbGet && isOn(syntax.AtomicQuery):
		o.verb = kv.VerbTransaction
	case verb != kv.VerbGet:
		o.verb = kv.VerbBatch
		o.mayWait = isBackground(r.Header) || query.Get("op") == opRestore
	case isOn(watchQuery):
		o.verb = kv.VerbWatch
		o.mayWait = true
	case isOn("snapshot"):
		o.verb = kv.VerbSnapshot
		o.mayWait = true
	default:
		o.verb = kv.VerbList
		o.mayWait = isOn("sizes")
	}
	return o
}

func verbOf(method string) (verb kv.Verb, isKnown bool) {
	switch method {
	case http.MethodGet, http.MethodHead:
		return kv.VerbGet, true
	case http.MethodPut, http.MethodPost:
		return kv.VerbPut, true
	case http.MethodDelete:
		return kv.VerbDelete, true
	case http.MethodPatch:
		return kv.VerbRenew, true
	case methodLock:
		return kv.VerbLock, true
	case methodUnlock:
		return kv.VerbUnlock, true
	}
	return 0, false
}

// Value implements context.Context.
func (o *observation) Value(key any) any {
	if key == (observationKey{}) {
		return o
	}
	return o.Trace.Value(key)
}

// Client implements kv.Source.
func (o *observation) Client() kv.Client {
	name := o.identity.Name() // prefer the recorded name, because the token may have been revoked since
	if name == "" {
		name = o.service.NameOf(callerOf(o.service, o.request)) // the request may have ended before authentication
	}
	return kv.Client{Name: name, Address: hostOf(o.request.RemoteAddr)}
}

// ForwardedFor implements kv.Source. It returns the last address, which the nearest proxy has added.
func (o *observation) ForwardedFor() string {
	all := strings.Join(o.request.Header["X-Forwarded-For"], ",")
	return strings.TrimSpace(all[strings.LastIndexByte(all, ',')+1:])
}

// TraceID implements kv.Source.
func (o *observation) TraceID() string { return syntax.TraceID(o.request.Header) }

// MayWait implements kv.Source.
func (o *observation) MayWait() bool { return o.mayWait }

// finish reports the completed request, deriving its result from the response status and headers.
func (o *observation) finish(response http.Header, status int, took time.Duration) {
	op := kv.Operation{Verb: o.verb, Key: o.key, Result: resultOf(status), Took: took, Version: o.version, Repeated: o.repeated}
	switch {
	case status == statusClientClosed:
		op.Code = "disconnected"
	case status != http.StatusOK:
		op.Code = headerValue(response, errcode.Header)
	case headerValue(response, "DHT-Found") == "false":
		op.Code = errcode.NotFound
	}
	op.Contended = op.Code == errcode.ConditionFailed || op.Code == errcode.Locked

	firstOpKey := o.firstOpKey.Load()
	if firstOpKey == nil {
		o.service.Observe(o, op)
	} else {
		op.Key = *firstOpKey
	}
	o.service.LogIfSlow(o, op, &o.Trace)
}

// headerValue returns a header that was set by setHeader, without canonicalizing name.
func headerValue(h http.Header, name string) string { return strings.Join(h[name], "") }

func resultOf(status int) kv.Result {
	switch {
	case status >= http.StatusInternalServerError:
		return kv.ResultFailed
	case status == http.StatusPreconditionFailed, status == http.StatusConflict, status == http.StatusLocked:
		return kv.ResultConflict
	case status == http.StatusFailedDependency: // skipped after a write with an unknown outcome
		return kv.ResultFailed
	case status < http.StatusBadRequest, status == http.StatusNotFound, status == statusClientClosed:
		return kv.ResultOK
	}
	return kv.ResultRefused
}

// observeWrite records the result of a single-key write, which finish reports.
func observeWrite(ctx context.Context, result *kv.WriteResult) {
	o := ctx.Value(observationKey{}).(*observation)
	o.repeated = result.Repeated
	if !result.Failed {
		o.version = result.Timestamp
	}
}

// observeBatch reports a group of batch operations whose execution began at start. It is safe for concurrent use.
func observeBatch(ctx context.Context, lines []*kv.BatchOp, start time.Time) {
	o := ctx.Value(observationKey{}).(*observation)
	took := time.Since(start)
	var outcome partition.Outcome // escapes, so declaring it in the loop would allocate for every operation
	for _, line := range lines {
		outcome = line.Outcome
		if line.Read {
			outcome.Existed = line.Result.Found
		}
		o.reportOp(o.describeOp(line, &outcome, line.Err), took)
	}
}

// observeAbort reports the error that ended a batch early. The response status is already 200, so finish cannot see the
// error.
func observeAbort(ctx context.Context, err error) {
	observeBatch(ctx, []*kv.BatchOp{{Err: err}}, time.Now())
}

// observeTransaction reports the operations of a transaction that began at start. Unless the transaction committed,
// none of them counts as successful.
func observeTransaction(ctx context.Context, lines []batchLine, resp *txn.Response, err error, start time.Time) {
	o := ctx.Value(observationKey{}).(*observation)
	took := time.Since(start)
	for i := range lines {
		var outcome partition.Outcome
		if err == nil {
			outcome = resp.Results[i].Outcome
		}

		op := o.describeOp(&lines[i].BatchOp, &outcome, err)
		if op.Result == kv.ResultOK && !resp.Committed {
			op.Result = kv.ResultConflict
			op.Code = errcode.Skipped
			op.Version = 0
		}
		op.Repeated = resp.Repeated
		o.reportOp(op, took)
	}
}

func (o *observation) reportOp(op kv.Operation, took time.Duration) {
	if o.firstOpKey.Load() == nil {
		o.firstOpKey.Store(new(strings.Clone(op.Key)))
	}
	op.Took = took
	o.service.Observe(o, op)
}

func (o *observation) describeOp(line *kv.BatchOp, outcome *partition.Outcome, err error) kv.Operation {
	op := kv.Operation{Verb: o.verbOfOp(line), Key: line.Key}
	if err == nil && op.Verb == kv.VerbAdd {
		err = addError(line.Op.Condition, outcome)
	}

	switch {
	case err != nil:
		p := problemOf(err)
		op.Result = resultOf(p.Status)
		op.Code = p.Code
	case outcome.Failed:
		op.Result = kv.ResultConflict
		op.Code = errcode.ConditionFailed
	case !outcome.Existed && (op.Verb == kv.VerbGet || op.Verb == kv.VerbDelete):
		op.Code = errcode.NotFound
	case line.Op.Kind != 0:
		op.Version = outcome.Timestamp
	}
	op.Contended = op.Code == errcode.ConditionFailed
	return op
}

func (o *observation) verbOfOp(line *kv.BatchOp) kv.Verb {
	switch {
	case line.Read:
		return kv.VerbGet
	case line.Op.Kind == partition.OpPut:
		return kv.VerbPut
	case line.Op.Kind == partition.OpAdd:
		return kv.VerbAdd
	case line.Op.Kind == partition.OpDelete:
		return kv.VerbDelete
	case line.Op.Kind == partition.OpRestore:
		return kv.VerbRestore
	case o.verb == kv.VerbTransaction:
		return kv.VerbCheck
	}
	return kv.VerbBatch
}
