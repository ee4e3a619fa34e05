package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
)

// POST /db carries out many operations, one per line. The server takes the lines that have arrived, passes
// them to the Table together, and goes on with the next ones. So a batch of any length needs memory for a few
// lines only.
//
// Lines that are carried out together have different keys. If a line's key is among them already, the line
// waits until they are done. So the lines of a key take effect in their order.

const (
	// linesTogether is how many lines are carried out at once. Each linesPerPlace of them count as one
	// request.
	linesTogether, linesPerPlace = 256, 16

	// maxUncertain is how many keys may have a write of unknown outcome before the batch ends.
	maxUncertain = 4096

	// maxAhead is how far a restored version may be ahead of this node's clock; see limitRestore.
	maxAhead = 24 * time.Hour

	ndjson = "application/x-ndjson"
)

// batches has what all batches share.
type batches struct {
	table   Table
	access  *Access
	room    *capacity
	keys    *keys // reads large values
	hot     *hotKeys
	drained context.Context
}

// batch is one request with many operations.
type batch struct {
	*batches
	r       *http.Request
	ctx     context.Context
	op      string // the operation of lines that do not name one
	minimal bool   // only gets and failures are answered
	strict  bool   // a missing key is a failure
	bulk    bool   // the client has given it the lowest priority

	lines   *batchLines
	answers *batchAnswers
	tried   int // number of the last line that was carried out
	// uncertain has the keys with a write of unknown outcome. Later lines with these keys are not tried.
	uncertain map[string]bool
}

// batchLine is one line of a batch. It is not tried if err or passed is set. passed means that the line asks
// for nothing.
type batchLine struct {
	number  int // from 1
	key     string
	request partition.Request
	passed  bool
	err     error
}

var (
	errTTL        = errors.New("the ttl is more than 100 years: give 0 for no expiry")
	errBatchStops = fmt.Errorf("%w: this node is shutting down: continue on another node", partition.ErrUnavailable)
)

// serve answers POST /db.
func (s *batches) serve(w http.ResponseWriter, r *http.Request) error {
	b := &batch{
		batches: s, r: r, ctx: r.Context(), uncertain: make(map[string]bool),
		minimal: preference(r.Header, "return") == "minimal", strict: s.keys.missingIsError(preference(r.Header, "handling")),
		bulk: r.Header.Get("Priority") == "u=7", // RFC 9218 reserves this urgency for background tasks
	}
	var err error
	if b.op, err = batchOp(r); err != nil {
		return err
	}
	_ = http.NewResponseController(w).EnableFullDuplex() // fails only for the ResponseWriters of tests
	w.Header().Set("Content-Type", ndjson)
	if b.minimal {
		w.Header().Set("Preference-Applied", "return=minimal")
	}
	b.answers = newBatchAnswers(s.room, w)
	defer b.answers.close()
	body := &batchBody{body: r.Body, control: http.NewResponseController(w), stopping: s.drained}
	b.lines = newBatchLines(s.room, body, r, b.parse)
	defer b.lines.release()
	for {
		together, err := b.lines.next(b.answers.waits())
		if err == io.EOF {
			return nil
		}
		if err == nil && b.tried == 0 && errors.Is(together[0].err, record.ErrNotLines) {
			err = together[0].err // an array, for example: a part of it would be carried out
		}
		if err == nil {
			err = b.carryOut(together)
		}
		if err != nil {
			return b.breakOff(err)
		}
	}
}

// batchOp checks the head of a batch, and returns the operation of lines that do not name one.
func batchOp(r *http.Request) (string, error) {
	if mediaType, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || mediaType != ndjson {
		// Browsers let a page of another site send some other types without asking this node first.
		return "", faultf(http.StatusUnsupportedMediaType, "a batch has the Content-Type %s: one JSON record per line", ndjson)
	}
	if isEncoded(r.Header) {
		return "", faultf(http.StatusUnsupportedMediaType, "Content-Encoding: send the lines uncompressed")
	}
	query, err := parametersOf(r, "op")
	if err != nil || !query.Has("op") {
		return opPut, err
	}
	return query.Get("op"), checkOp(query.Get("op"))
}

// The operations of a batch.
const (
	opPut     = "put"
	opAdd     = "add"
	opDelete  = "delete"
	opGet     = "get"
	opRestore = "restore"
)

func checkOp(op string) error {
	switch op {
	case opPut, opAdd, opDelete, opGet, opRestore:
		return nil
	}
	return faultf(http.StatusBadRequest, "unknown op %q: use put, add, delete, get or restore", shorten(op))
}

// parse reads a line.
func (b *batch) parse(text []byte) (line batchLine) {
	o, err := record.ParseOperation(text)
	line.passed = o.IsOfNoKey()
	if err == nil && !line.passed {
		line.request, err = b.request(&o)
	}
	if line.request.Op.Key != nil {
		line.key = o.Key
	}
	var f *fault
	if line.err = err; err != nil && !errors.As(err, &f) {
		line.err = &fault{status: http.StatusBadRequest, err: err}
	}
	return line
}

// opOf returns what a line asks for.
func (b *batch) opOf(o *record.Operation) string {
	if o.Op == "" && o.Event == "delete" && b.op != opGet {
		return opDelete
	}
	return cmp.Or(o.Op, b.op)
}

// request returns an operation as a request to the Table. Carries all fields of partition.Record.
func (b *batch) request(o *record.Operation) (q partition.Request, err error) {
	op := b.opOf(o)
	// A record with a version exists somewhere, for example in a backup, and may be older than the limit.
	tooLong := checkLength(o.Key, op == opAdd || op == opPut && o.Version == 0)
	if len(o.Key) > maxOldKey {
		return q, tooLong // without the key, which the answer would repeat
	}
	q.Op.Key = []byte(o.Key)
	switch err := checkOp(op); {
	case err != nil:
		return q, err
	case o.IsPrefix:
		return q, errors.New("a prefix stands for many keys: list them without a delimiter")
	case o.Key == "":
		return q, errors.New("empty key")
	case op != opAdd && (o.By != nil || o.Min != nil || o.Max != nil):
		return q, errors.New(`by, min and max are for an add, which needs "op":"add"`)
	case tooLong != nil:
		return q, tooLong
	}
	if o.IfMatch != "" || o.IfNoneMatch != "" {
		if op == opGet || op == opRestore {
			return q, fmt.Errorf("a %s takes no condition", op)
		}
		if q.Op.Condition, err = writeCondition(conditionHeader(o)); err != nil {
			return q, err
		}
	}
	switch op {
	case opGet:
		q.Read = true
		return q, nil
	case opDelete:
		q.Op.Kind = partition.OpDelete
		return q, nil
	case opAdd:
		return q, addIn(o, &q.Op)
	case opPut:
		q.Op.Kind = partition.OpPut
	case opRestore:
		q.Op.Kind, q.Op.Stamp = partition.OpRestore, partition.Stamp(o.Version)
		if o.Version == 0 {
			return q, errors.New(`a restore needs the "etag" that the value had`)
		}
	}
	c := partition.Content{Bytes: o.Value, MediaType: withoutC1(o.Type)}
	switch {
	case o.Value == nil:
		return q, errors.New(`the line has no "value": list with &values, or delete with "op":"delete"`)
	case len(o.Value) > b.room.limits.ValueBytes:
		return q, faultf(http.StatusRequestEntityTooLarge, "value of %d bytes: at most %d are allowed", len(o.Value), b.room.limits.ValueBytes)
	case o.TTL > maxTTL:
		return q, errTTL
	}
	q.Op.Value, q.Op.TTL = c.Value(), o.TTL
	return q, checkMediaType(o.Type)
}

// addIn fills in the operation for a line with an add.
func addIn(o *record.Operation, op *partition.Op) error {
	switch {
	case o.By == nil:
		return errors.New(`an add needs the number that it adds, such as "by":1`)
	case o.Value != nil || o.Type != "":
		return errors.New("an add takes no value and no type")
	case o.TTL > maxTTL:
		return errTTL
	}
	op.Kind, op.TTL, op.Add = partition.OpAdd, o.TTL, partition.Add{By: *o.By, Min: o.Min, Max: o.Max}
	return checkBounds(o.Min, o.Max)
}

// conditionHeader returns the conditions of a line as the headers of a single request. In headers, versions
// have quotes.
func conditionHeader(o *record.Operation) http.Header {
	h := make(http.Header)
	for name, text := range map[string]string{"If-Match": o.IfMatch, "If-None-Match": o.IfNoneMatch} {
		if text != "" && text != "*" && !strings.Contains(text, `"`) {
			text = `"` + text + `"`
		}
		if text != "" {
			h[name] = []string{text}
		}
	}
	return h
}

// carryOut carries out lines with different keys, all at the same time, and answers them. If it returns an
// error, it has tried none.
func (b *batch) carryOut(together []batchLine) error {
	if b.tried > 0 && b.drained.Err() != nil {
		return errBatchStops
	}
	if len(b.uncertain) >= maxUncertain {
		return fmt.Errorf("%w: too many writes had an unknown outcome", partition.ErrUnavailable)
	}
	if err := b.answers.reserve(b.ctx); err != nil {
		return err
	}
	requests := make([]*partition.Request, 0, len(together))
	for i := range together {
		line := &together[i]
		if b.uncertain[line.key] {
			line.err = faultf(http.StatusFailedDependency,
				"not tried: the outcome of an earlier line for this key is unknown; read the key before you retry")
		}
		if line.err == nil && !line.passed {
			line.err = b.allow(line)
		}
		if line.err == nil && !line.passed {
			line.request.Background = b.bulk || line.request.Op.Kind == partition.OpRestore
			if line.request.Op.Kind == partition.OpRestore {
				b.limitRestore(&line.request.Op)
			}
			b.hot.note(line.key)
			requests = append(requests, &line.request)
		}
	}
	if len(requests) > 0 {
		places := min(1+len(requests)/linesPerPlace, b.room.limits.Requests)
		if err := b.acquire(places); err != nil {
			return err
		}
		b.table.Batch(b.ctx, requests)
		b.room.requests.Release(int64(places))
	}
	b.lines.release()
	b.tried = together[len(together)-1].number
	for i := range together {
		b.answer(&together[i])
	}
	if b.lines.over() {
		return nil // close sends them
	}
	return b.answers.out.Flush()
}

// allow returns nil if the client has the right to a line's operation.
func (b *batch) allow(line *batchLine) error {
	if b.access == nil {
		return nil
	}
	need := writeKeys
	if line.request.Read {
		need = readKeys
	}
	return b.access.allow(b.r, need, line.key)
}

// limitRestore makes sure that a restore does not change the versions of keys that its client has no right
// to. All keys of a partition take their versions from one sequence. So if a restored version is in the
// future, all later versions of the partition are above it. Example: a client may write users/, and restores
// 60 keys there with versions of tomorrow. In a small table every partition has one of these keys, so all
// keys get versions of tomorrow from then on. Later values from a backup or from a joining node then lose
// against them.
//
// So a version in the future is kept only if the client may write all keys, and only up to maxAhead.
// Otherwise the value is put with a new version, and only if the key has no value, because the versions do
// not tell which of two values is the later one.
func (b *batch) limitRestore(op *partition.Op) {
	ahead := maxAhead
	if b.access.allow(b.r, writeKeys, "") != nil {
		op.Condition.IfAbsent, ahead = true, 0
	}
	if op.Stamp > partition.Stamp(time.Now().Add(ahead).UnixMicro()) {
		op.Kind, op.Stamp, op.Condition.IfAbsent = partition.OpPut, 0, true
	}
}

// acquire takes slots for requests. A batch that has not begun is refused like any other request. A batch
// that has begun waits without a time-out, and its client cannot send more until then.
func (b *batch) acquire(places int) error {
	if b.tried == 0 {
		return acquire(b.ctx, b.room.requests, places)
	}
	return b.room.requests.Acquire(b.ctx, int64(places))
}

// answer writes the answer to a line, also if the line was not carried out.
func (b *batch) answer(line *batchLine) {
	q := &line.request
	defer q.Result.Close()
	a := record.Answer{Status: http.StatusOK}
	err := line.err
	switch {
	case err != nil || line.passed:
	case q.Read:
		if q.Err == nil && q.Result.Record.LeftOut > 0 {
			b.answerLarge(line)
			return
		}
		err = b.found(&a, &q.Result, q.Err)
	case q.Err != nil:
		err = writeError(q.Err)
	default:
		err = b.written(&a, q)
	}
	b.write(line, &a, err)
}

// answerLarge reads a large value and writes it as the answer.
func (b *batch) answerLarge(line *batchLine) {
	result, release, err := b.keys.read(b.ctx, line.key, anyVersion)
	defer release()
	defer result.Close()
	a := record.Answer{Status: http.StatusOK}
	err = b.found(&a, &result, err)
	b.answers.pass(func() { b.write(line, &a, err) })
}

// found fills in the answer to a get. Carries all fields of partition.Record.
func (b *batch) found(a *record.Answer, result *partition.Result, err error) error {
	if err != nil {
		return err
	}
	if !result.Found {
		return b.missing(a)
	}
	c, err := partition.ContentOf(result.Record.Value)
	a.Value, a.Type, a.TTL = c.Bytes, c.MediaType, result.TTL
	a.Version, a.Modified = uint64(result.Record.Stamp), modified(result.Record.Stamp)
	return err
}

// written fills in the answer to a write.
func (b *batch) written(a *record.Answer, q *partition.Request) error {
	out := &q.Outcome
	deleted := q.Op.Kind == partition.OpDelete && !out.Failed
	if !deleted {
		a.Version = uint64(out.Stamp)
	}
	switch {
	case q.Op.Kind == partition.OpAdd:
		if !out.NoNumber {
			a.Value = strconv.AppendInt(nil, out.Sum, 10)
		}
		return addFault(out)
	case out.Failed && q.Op.Kind == partition.OpRestore:
		return faultf(http.StatusPreconditionFailed, "the key has a later write: nothing was changed")
	case out.Failed:
		return conditionFailed(out.Stamp)
	case deleted && !out.Existed:
		return b.missing(a)
	}
	return nil
}

// missing answers a get or delete of a key without a value.
func (b *batch) missing(a *record.Answer) error {
	a.Missing = true
	if b.strict {
		return errNoValue
	}
	return nil
}

// write writes an answer, or err instead.
func (b *batch) write(line *batchLine, a *record.Answer, err error) {
	if err != nil {
		a.Status, a.Detail = explain(err)
		a.Line = line.number
		if a.Unknown = a.Status == http.StatusGatewayTimeout; a.Unknown {
			b.uncertain[line.key] = true
		}
	}
	if err != nil || line.request.Read {
		a.Key = line.key
	} else if b.minimal {
		return
	}
	a.Write(b.answers.out)
	b.answers.out.WriteByte('\n')
}

// breakOff ends a batch before all its lines were tried. The last answer says so. If no line was tried, the
// whole request is refused.
func (b *batch) breakOff(err error) error {
	if b.tried == 0 {
		return err
	}
	a := record.Answer{Line: b.tried + 1, Ended: true}
	a.Status, a.Detail = explain(err)
	a.Detail = "the batch ends here, and neither this line nor any later one was tried: " + a.Detail
	a.Write(b.answers.out)
	b.answers.out.WriteByte('\n')
	if b.answers.out.Flush() == nil {
		b.lines.discard()
	}
	return nil
}
