// Package rpc has the requests that nodes send to the primaries of keys and partitions, and their encoding.
// Each kind of request is a type, such as Read. It holds the question first, and later also the answer.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// It does not know who asks (package router) or who answers (package host).
package rpc

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// Call is a request. It is implemented by a pointer to each type that newCall has a letter for.
type Call interface {
	// Lane returns the lane on which the Call travels. waits: the answer may take minutes, so the Call does
	// not count for the limit on open requests.
	Lane() (lane partition.Lane, waits bool)
	// request and answer encode or decode the two messages: the question to the other node, and its answer.
	// An answer is decoded into the Call that asked.
	request(c *wire.Coder)
	response(c *wire.Coder)
	// opcode is the first byte of the question.
	opcode() byte
}

// Caller says for whom a Call is carried out.
type Caller struct {
	Client context.Context // ends when the client does not wait for the answer any more
	Begun  time.Time       // when the client asked
}

// NewCaller returns the Caller of a request that begins now.
func NewCaller(client context.Context) Caller { return Caller{Client: client, Begun: time.Now()} }

// Within returns a context for one wait or call. It ends that long after the client asked. A request has no
// such context from the start, because most reads on the primary wait for nothing, and a context with a timer
// would be a tenth of their cost.
func (by Caller) Within(timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithDeadline(by.Client, by.Begun.Add(timeout))
}

// newCall returns the empty Call whose question begins with that letter; nil: there is none.
// Knows every kind of request.
func newCall(opcode byte) Call {
	switch opcode {
	case 'r':
		return new(Read)
	case 'w':
		return new(Write)
	case 'a':
		return new(Await)
	case 'l':
		return new(List)
	case 'c':
		return new(Count)
	case 'b':
		return new(Batch)
	case 's':
		return new(SnapshotPage)
	case 'p':
		return new(Poll)
	case 'q':
		return new(Quiet)
	}
	return nil
}

// largeBody is the size in bytes from which a question or answer travels on the Bulk lane, where it delays no
// small ones.
const largeBody = 256 << 10

// laneFor returns the lane for questions and answers of that size.
func laneFor(bytes int) partition.Lane {
	if bytes >= largeBody {
		return partition.Bulk
	}
	return partition.Small
}

// headBytes is what most questions and answers take at most, besides keys and values.
const headBytes = 64

// room returns how many bytes the question or the answer of q takes, about. A message with many keys and
// values would otherwise be copied several times while it grows.
func room(q Call, response bool) int {
	bytes := headBytes
	switch q := q.(type) {
	case *Batch:
		for _, r := range q.Requests {
			if bytes += headBytes; response {
				bytes += len(r.Result.Record.Value)
			} else {
				bytes += len(r.Op.Key) + len(r.Op.Value)
			}
		}
	case *List:
		if response {
			bytes += roomForAll(q.Page.Items)
		}
	case *SnapshotPage:
		if response {
			bytes += roomForAll(q.Items)
		}
	}
	return bytes
}

// ErrMalformed is the answer to a message that is not a valid question.
var ErrMalformed = fmt.Errorf("%w: malformed request", partition.ErrUnavailable)

// errMalformedAnswer says that anything may have happened.
var errMalformedAnswer = fmt.Errorf("%w: malformed reply", partition.ErrUnknown)

// EncodeRequest returns the message to the node that must answer. It has two parts, which arrive as one.
func EncodeRequest(q Call) (head, rest []byte) {
	c := wire.Borrow(wire.Encoder(room(q, false)))
	defer c.Return()
	opcode := q.opcode()
	wire.Byte(c, &opcode)
	q.request(c)
	return c.Written()
}

// DecodeRequest reads what EncodeRequest returned. Keys and values are parts of body. Error: ErrMalformed.
func DecodeRequest(body []byte) (Call, error) {
	c := wire.Borrow(wire.Decoder(body))
	defer c.Return()
	var opcode byte
	wire.Byte(c, &opcode)
	q := newCall(opcode)
	if q == nil {
		return nil, ErrMalformed
	}
	if q.request(c); c.End() != nil {
		return nil, ErrMalformed
	}
	return q, nil
}

// EncodeResponse returns the message that is sent back: the answer in q, or err.
func EncodeResponse(q Call, err error) (head, rest []byte) {
	c := wire.Borrow(wire.Encoder(room(q, true)))
	defer c.Return()
	codeAnswer(c, q, &err)
	return c.Written()
}

// DecodeResponse reads what EncodeResponse returned into q. Keys and values are parts of body.
func DecodeResponse(q Call, body []byte) (err error) {
	c := wire.Borrow(wire.Decoder(body))
	defer c.Return()
	if codeAnswer(c, q, &err); c.End() != nil {
		return errMalformedAnswer
	}
	return err
}

// codeAnswer codes an answer, or the error that takes its place.
func codeAnswer(c *wire.Coder, q Call, err *error) {
	var commit *partition.Seq
	if w, ok := q.(*Write); ok {
		commit = &w.Outcome.Commit
	}
	if codeError(c, err, commit); *err == nil {
		q.response(c)
	}
}

// errorKinds are the errors that nodes send each other, by number. An error that is none of them is sent as
// the first one, which promises nothing. An error that matches several is sent as the first of these.
var errorKinds = [...]error{
	1: partition.ErrUnknown,
	2: partition.ErrNoSpace, // before ErrUnavailable, because ErrNoSpace wraps that
	3: partition.ErrUnavailable,
	4: partition.ErrNotPrimary,
	5: partition.ErrOldID,
}

// maxErrorText bounds the text of an error, in bytes.
const maxErrorText = 512

// remoteError is an error that another node has sent: one of errorKinds, with the text of that node.
type remoteError struct {
	kind error
	text string
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.kind }

// codeError codes the first byte of an answer. It is 0, or the number of an error, whose text ends the
// answer. Some errors of writes come with a commit sequence. commit is nil if the Call is not a write.
func codeError(c *wire.Coder, err *error, commit *partition.Seq) {
	var kind byte
	if *err != nil {
		kind = kindOf(*err)
	}
	if wire.Byte(c, &kind); kind == 0 {
		*err = nil // a caller may ask again with the same Call, which then has the last error
		return
	}
	var none partition.Seq
	if commit == nil {
		commit = &none
	}
	wire.Number(c, commit)
	if !c.Reading() {
		text := []byte((*err).Error())
		text = text[:min(len(text), maxErrorText)]
		c.Rest(&text)
		return
	}
	var text []byte
	c.Rest(&text)
	if int(kind) >= len(errorKinds) {
		c.Check(false)
		return
	}
	if len(text) == 0 || len(text) > maxErrorText || !utf8.Valid(text) {
		text = []byte(errorKinds[kind].Error())
	}
	*err = &remoteError{kind: errorKinds[kind], text: string(text)}
}

func kindOf(err error) byte {
	for i := 1; i < len(errorKinds); i++ {
		if errors.Is(err, errorKinds[i]) {
			return byte(i)
		}
	}
	return 1
}

// Read asks for the value of a key.
type Read struct {
	Key      []byte
	MaxBytes int // a larger value is left out

	Result partition.Result
}

func (q *Read) opcode() byte { return 'r' }

// Lane implements Call.
func (q *Read) Lane() (lane partition.Lane, waits bool) { return laneFor(q.MaxBytes), false }

func (q *Read) request(c *wire.Coder) { codeRead(c, &q.Key, &q.MaxBytes) }

func (q *Read) response(c *wire.Coder) { codeResult(c, &q.Result) }

func codeRead(c *wire.Coder, key *[]byte, most *int) {
	wire.Number(c, most)
	c.Rest(key)
}

// codeResult codes what a read has found.
// Carries all fields of partition.Record.
func codeResult(c *wire.Coder, r *partition.Result) {
	c.Flags(&r.Found)
	wire.Number(c, &r.Record.Stamp)
	wire.Number(c, &r.TTL)
	wire.Number(c, &r.Record.LeftOut)
	c.Rest(&r.Record.Value)
}

// DecodeRead is DecodeRequest for a Read. False: the body is something else. Unlike DecodeRequest it
// allocates no memory.
func DecodeRead(body []byte) (q Read, ok bool) {
	c := wire.Decoder(body)
	var opcode byte
	if wire.Byte(&c, &opcode); opcode != q.opcode() {
		return q, false
	}
	codeRead(&c, &q.Key, &q.MaxBytes)
	return q, c.End() == nil
}

// DecodeWrite is DecodeRequest for a Write. False: the body is something else.
func DecodeWrite(body []byte) (q *Write, ok bool) {
	if len(body) == 0 || body[0] != q.opcode() {
		return nil, false
	}
	call, err := DecodeRequest(body)
	if err != nil {
		return nil, false
	}
	return call.(*Write), true
}

// EncodeFound is EncodeResponse for a Read, in one part.
func EncodeFound(found *partition.Result) []byte {
	c := wire.Encoder(len(found.Record.Value) + headBytes)
	var noError byte
	wire.Byte(&c, &noError)
	codeResult(&c, found)
	return c.Whole()
}

// Write asks the primary to carry out an operation.
type Write struct {
	Op partition.Op

	Outcome partition.Outcome // with partition.ErrOldID it has a commit sequence, too
}

func (q *Write) opcode() byte { return 'w' }

// Lane implements Call.
func (q *Write) Lane() (lane partition.Lane, waits bool) {
	return laneFor(len(q.Op.Key) + len(q.Op.Value)), false
}

func (q *Write) request(c *wire.Coder) { codeOp(c, &q.Op) }

func (q *Write) response(c *wire.Coder) { codeOutcome(c, q.Op.Kind, &q.Outcome) }

// codeOp codes an operation.
// Carries all fields of partition.Record.
func codeOp(c *wire.Coder, op *partition.Op) {
	hasStamps := op.Condition.IfStamp != nil
	wire.Byte(c, &op.Kind)
	c.Flags(&op.Condition.IfAbsent, &op.Condition.IfPresent, &hasStamps, &op.KeepEnd)
	wire.Number(c, &op.ID.Node)
	wire.Number(c, &op.ID.Incarnation)
	wire.Number(c, &op.ID.Counter)
	wire.Number(c, &op.Attempt)
	wire.Number(c, &op.MadeAfter)
	wire.Number(c, &op.Term)
	wire.Number(c, &op.Stamp)
	wire.Number(c, &op.Since)
	wire.Number(c, &op.TTL)
	if hasStamps {
		codeStamps(c, &op.Condition.IfStamp)
	}
	if op.Kind == partition.OpAdd {
		codeAdd(c, &op.Add)
	}
	c.Bytes(&op.Key)
	c.Rest(&op.Value)
	c.Check(op.Kind >= partition.OpPut && op.Kind <= partition.OpAdd && op.Attempt >= 1 && op.Term != 0)
}

func codeAdd(c *wire.Coder, add *partition.Add) {
	c.Int(&add.By)
	hasMax, hasMin := add.Max != nil, add.Min != nil
	c.Flags(&hasMax, &hasMin)
	codeLimit(c, hasMax, &add.Max)
	codeLimit(c, hasMin, &add.Min)
}

func codeLimit(c *wire.Coder, given bool, limit **int64) {
	if !given {
		return
	}
	if c.Reading() {
		*limit = new(int64)
	}
	c.Int(*limit)
}

func codeOutcome(c *wire.Coder, kind partition.OpKind, out *partition.Outcome) {
	c.Flags(&out.Failed, &out.Existed, &out.NoNumber)
	wire.Number(c, &out.Stamp)
	wire.Number(c, &out.Commit)
	if kind == partition.OpAdd {
		c.Int(&out.Sum)
	}
}

// Await waits until a key is in some state. The answer has only the place in the queue of those who wait.
type Await struct{ *partition.Wait }

func (q *Await) opcode() byte { return 'a' }

// Lane implements Call.
func (q *Await) Lane() (lane partition.Lane, waits bool) { return partition.Small, true }

func (q *Await) request(c *wire.Coder) {
	if c.Reading() {
		q.Wait = new(partition.Wait)
	}
	c.Flags(&q.Absent, &q.Writes)
	wire.Number(c, &q.Place)
	codeStamps(c, &q.Not)
	c.Rest(&q.Key)
}

func (q *Await) response(c *wire.Coder) { wire.Number(c, &q.Place) }

func codeStamps(c *wire.Coder, stamps *[]partition.Stamp) {
	wire.List(c, stamps, 1)
	for i := range *stamps {
		wire.Number(c, &(*stamps)[i])
	}
}
