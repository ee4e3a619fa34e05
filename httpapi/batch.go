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

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// POST /db executes many operations, one per line. The server takes the lines that have arrived, executes them as
// a group (kv.Batch), and continues with the next ones.
//
// The lines of a group have distinct keys: a line whose key is in the group already starts the next one. So the
// lines for one key take effect in order.

// maxGroupLines is how many lines are executed as one group.
const maxGroupLines = 256

const ndjson = "application/x-ndjson"

// batchHandler handles POST /db.
type batchHandler struct {
	service *kv.Service
	keys    *keyHandler
}

// batch is one request with many operations.
type batch struct {
	service *kv.Service
	ops     *kv.Batch
	ctx     context.Context
	op      string // of lines that do not name one
	minimal bool   // only gets and failures have a result line
	strict  bool   // a missing key is a failure

	lines        *batchReader
	results      *batchWriter
	lastExecuted int // number of the last line that was executed
}

// batchLine is one line of a batch. It is not executed if Err or ignored is set.
type batchLine struct {
	kv.BatchOp
	number  int  // from 1
	ignored bool // the line asks for nothing, like the first line of a snapshot
}

func (s *batchHandler) serve(w http.ResponseWriter, r *http.Request) error {
	opts := kv.BatchOptions{
		Background: r.Header.Get("Priority") == "u=7", // RFC 9218 reserves this urgency for background tasks
		Reserved:   true,                              // by batchReader
	}
	b := &batch{
		service: s.service, ops: s.service.NewBatch(callerOf(s.service, r), opts), ctx: r.Context(),
		minimal: preference(r.Header, "return") == "minimal", strict: s.keys.missingIsError(preference(r.Header, "handling")),
	}
	var err error
	if b.op, err = defaultOp(r); err != nil {
		return err
	}
	_ = http.NewResponseController(w).EnableFullDuplex() // fails only for the ResponseWriters of tests
	w.Header().Set("Content-Type", ndjson)
	if b.minimal {
		w.Header().Set("Preference-Applied", "return=minimal")
	}
	b.results = newBatchWriter(s.service, w)
	defer b.results.close()
	body := &batchBody{body: r.Body, control: http.NewResponseController(w), draining: s.service.Draining()}
	b.lines = newBatchReader(s.service, body, r, b.parse)
	defer b.lines.memory.Release()
	for {
		group, err := b.lines.next(b.results.holdsMemory())
		if err == io.EOF {
			return nil
		}
		if err == nil && b.lastExecuted == 0 && errors.Is(group[0].Err, record.ErrNotLines) {
			err = group[0].Err // such as a JSON array, of which only a part would be executed
		}
		if err == nil {
			err = b.execute(group)
		}
		if err != nil {
			return b.abort(err)
		}
	}
}

// defaultOp checks the headers and the query of a batch, and returns the operation of lines that do not name one.
func defaultOp(r *http.Request) (string, error) {
	if mediaType, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || mediaType != ndjson {
		// Against CSRF: some other types can be sent cross-origin without a preflight.
		return "", httpErrorf(http.StatusUnsupportedMediaType, "a batch has the Content-Type %s: one JSON record per line", ndjson)
	}
	if isEncoded(r.Header) {
		return "", httpErrorf(http.StatusUnsupportedMediaType, "Content-Encoding: send the lines uncompressed")
	}
	query, err := parseQuery(r, "op")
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
	return httpErrorf(http.StatusBadRequest, "unknown op %q: use put, add, delete, get or restore", shorten(op))
}

func (b *batch) parse(text []byte) (line batchLine) {
	o, err := record.ParseOperation(text)
	line.ignored = o.IsOfNoKey()
	if err == nil && !line.ignored {
		err = b.fillOp(&o, &line.BatchOp)
	}
	if line.Err = err; err != nil && !hasStatus(err) {
		line.Err = &httpError{status: http.StatusBadRequest, err: err}
	}
	return line
}

// opOf returns the operation of a line. A delete event from a watch is replayed as a delete.
func (b *batch) opOf(o *record.Operation) string {
	if o.Op == "" && o.Event == "delete" && b.op != opGet {
		return opDelete
	}
	return cmp.Or(o.Op, b.op)
}

// fillOp fills in q from a parsed line. It checks the service's limits as it goes, so that a line with several
// errors always reports the same one.
func (b *batch) fillOp(o *record.Operation, req *kv.BatchOp) (err error) {
	op := b.opOf(o)
	req.Existing = o.Version != 0
	badKey := kv.CheckKey(o.Key, op == opAdd || op == opPut && !req.Existing)
	if len(o.Key) > kv.MaxLegacyKey {
		return badKey // without the key, which the result would repeat
	}
	req.Key = o.Key
	switch err := checkOp(op); {
	case err != nil:
		return err
	case o.IsPrefix:
		return errors.New("a prefix stands for many keys: list them without a delimiter")
	case o.Key != "" && op != opAdd && (o.By != nil || o.Min != nil || o.Max != nil):
		return errors.New(`by, min and max are for an add, which needs "op":"add"`)
	case badKey != nil:
		return badKey
	}
	if o.IfMatch != "" || o.IfNoneMatch != "" {
		if op == opGet || op == opRestore {
			return fmt.Errorf("a %s takes no condition", op)
		}
		if req.Op.Condition, err = parseWriteCondition(conditionHeader(o)); err != nil {
			return err
		}
	}
	switch op {
	case opGet:
		req.Read = true
		return nil
	case opDelete:
		req.Op.Kind = partition.OpDelete
		return nil
	case opAdd:
		return fillAdd(o, &req.Op)
	case opPut:
		req.Op.Kind = partition.OpPut
	case opRestore:
		req.Op.Kind, req.Op.Stamp = partition.OpRestore, partition.Stamp(o.Version)
		if o.Version == 0 {
			return errors.New(`a restore needs the "etag" that the value had`)
		}
	}
	if o.Value == nil {
		return errors.New(`the line has no "value": list with &values, or delete with "op":"delete"`)
	}
	req.Content, req.Op.TTL = partition.Content{Bytes: o.Value, MediaType: replaceC1(o.Type)}, o.TTL
	return cmp.Or(b.service.CheckValueSize(len(o.Value)), kv.CheckTTL(o.TTL), kv.CheckMediaType(o.Type))
}

// fillAdd fills in the operation for a line with an add.
func fillAdd(o *record.Operation, op *partition.Op) error {
	switch {
	case o.By == nil:
		return errors.New(`an add needs the number that it adds, such as "by":1`)
	case o.Value != nil || o.Type != "":
		return errors.New("an add takes no value and no type")
	}
	op.Kind, op.TTL, op.Add = partition.OpAdd, o.TTL, partition.Add{By: *o.By, Min: o.Min, Max: o.Max}
	return cmp.Or(kv.CheckTTL(op.TTL), kv.CheckBounds(op.Add))
}

// conditionHeader returns the conditions of a line as the headers of a single request, in which ETags are quoted.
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

// execute executes a group of lines and writes their results. If it returns an error, it has executed none.
func (b *batch) execute(group []batchLine) error {
	if err := b.ops.Err(); err != nil { // before it waits for memory
		return err
	}
	if err := b.results.reserve(b.ctx); err != nil {
		return err
	}
	ops := make([]*kv.BatchOp, 0, len(group))
	for i := range group {
		if line := &group[i]; !line.ignored || line.Err != nil {
			ops = append(ops, &line.BatchOp)
		}
	}
	if err := b.ops.Execute(b.ctx, ops); err != nil {
		return err
	}
	b.lines.memory.Release()
	b.lastExecuted = group[len(group)-1].number
	for i := range group {
		b.respond(&group[i])
	}
	if b.lines.exhausted() {
		return nil // close sends them
	}
	return b.results.out.Flush()
}

// respond writes the result of a line, whether or not it was executed.
func (b *batch) respond(line *batchLine) {
	defer line.Result.Close()
	a := record.Answer{Status: http.StatusOK}
	err := line.Err
	switch {
	case err != nil || line.ignored:
	case !line.Read:
		err = b.fillWrite(&a, &line.Request)
	case line.Result.Record.LeftOut > 0:
		b.respondLarge(line)
		return
	default:
		err = b.fillGet(&a, &line.Result)
	}
	b.writeResult(line, &a, err)
}

// respondLarge reads a large value and writes it as the result.
func (b *batch) respondLarge(line *batchLine) {
	value, err := b.ops.ReadLarge(b.ctx, &line.BatchOp)
	a := record.Answer{Status: http.StatusOK}
	if err == nil {
		defer value.Close()
		err = b.fillGet(&a, &value.Result)
	}
	b.results.throttle(func() { b.writeResult(line, &a, err) })
}

// fillGet fills in the result of a get.
func (b *batch) fillGet(a *record.Answer, result *partition.Result) error {
	if !result.Found {
		return b.fillMissing(a)
	}
	c, err := partition.ContentOf(result.Record.Value)
	a.Value, a.Type, a.TTL = c.Bytes, c.MediaType, result.TTL
	a.Version, a.Modified = uint64(result.Record.Stamp), lastModified(result.Record.Stamp)
	return err
}

// fillWrite fills in the result of a write.
func (b *batch) fillWrite(a *record.Answer, req *partition.Request) error {
	out := &req.Outcome
	deleted := req.Op.Kind == partition.OpDelete && !out.Failed
	if !deleted {
		a.Version = uint64(out.Stamp)
	}
	switch {
	case req.Op.Kind == partition.OpAdd:
		if !out.NoNumber {
			a.Value = strconv.AppendInt(nil, out.Sum, 10)
		}
		return addError(out)
	case out.Failed && req.Op.Kind == partition.OpRestore:
		return httpErrorf(http.StatusPreconditionFailed, "the key has a later write: nothing was changed")
	case out.Failed:
		return conditionFailed(out.Stamp)
	case deleted && !out.Existed:
		return b.fillMissing(a)
	}
	return nil
}

// fillMissing fills in the result of a get or delete of a key without a value.
func (b *batch) fillMissing(a *record.Answer) error {
	a.Missing = true
	if b.strict {
		return errNoValue
	}
	return nil
}

// writeResult writes a, with err in it if there is one.
func (b *batch) writeResult(line *batchLine, a *record.Answer, err error) {
	if err != nil {
		a.Status, a.Detail = statusOf(err)
		a.Line = line.number
		a.Unknown = a.Status == http.StatusGatewayTimeout
	}
	if err != nil || line.Read {
		a.Key = line.Key
	} else if b.minimal {
		return
	}
	a.Write(b.results.out)
	b.results.out.WriteByte('\n')
}

// abort ends a batch early, with a last result line that says so. If no line has been executed, the whole request
// fails instead.
func (b *batch) abort(err error) error {
	if b.lastExecuted == 0 {
		return err
	}
	a := record.Answer{Line: b.lastExecuted + 1, Ended: true}
	a.Status, a.Detail = statusOf(err)
	a.Detail = "the batch ends here, and neither this line nor any later one was tried: " + a.Detail
	a.Write(b.results.out)
	b.results.out.WriteByte('\n')
	if b.results.out.Flush() == nil {
		b.lines.discard()
	}
	return nil
}
