package txn

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

const (
	// MaxLines limits the lines of a transaction.
	MaxLines = 128
	// MaxReadBytes limits the values that a transaction reads. Its receipt may have to hold them.
	MaxReadBytes = 1 << 20
	// MaxValueBytes is that limit for values as they are stored, with their fields.
	MaxValueBytes = MaxReadBytes + partition.MaxFields

	// Timeout is how long after its start a request can be decided.
	Timeout = 30 * time.Second
	// RetryWindow is how long after the first send a retry with the same idempotency key finds the receipt.
	RetryWindow = 5 * time.Minute
	// clockMargin lengthens the life of a receipt, because the TTL clocks of two nodes differ by a message delay.
	clockMargin = 30 * time.Second
)

// Refusals of a request. Nothing took effect.
var (
	ErrIdempotencyKeyReused = errors.New("this idempotency key was used for another request: nothing was changed; make a new key for each request")
	ErrReadTooLarge         = errors.New("the transaction reads more than 1 MiB of values: nothing was changed; check their versions instead")
)

// errMayBeReordered is ErrIdempotencyKeyReused for a receipt whose fingerprint depends on the order of the lines. It does
// not advise a new idempotency key outright, with which a repeat would take effect a second time.
var errMayBeReordered error = reorderedError{}

type reorderedError struct{}

func (reorderedError) Unwrap() error { return ErrIdempotencyKeyReused }

func (reorderedError) Error() string {
	return "a request with this idempotency key has taken effect, and had other lines or another order: nothing was changed now; " +
		"if this is a repeat, keep the idempotency key and send the lines in their first order, which matters until all nodes are upgraded"
}

// Request is a transaction.
type Request struct {
	Lines []Line // at least one, with distinct keys
	// IdempotencyKey makes a retry return the first response; it is empty if there is none. Its scope is the Client
	// and the request's lowest key.
	IdempotencyKey string
	Client         string
	Arrival        Arrival // nil if it is not known
	Stage          Stage
}

// Stage says how far a write has got that waits for its condition. Such a write has one line and an idempotency key, and
// is executed once in each stage, or several times as Woken.
type Stage uint8

const (
	// Final is the end of the wait, and the only stage of all other requests. Its result is remembered in any case.
	Final Stage = iota
	// Arrived returns the response to an earlier send, or else ErrNoReceipt. A repeat must not wait for the condition that
	// it has itself made false, nor may a new request overtake those that wait.
	Arrived
	// Woken is not remembered if its condition fails, because it then waits again.
	Woken
)

// ErrNoReceipt says that a request in the stage Arrived is no repeat.
var ErrNoReceipt = errors.New("the request has no receipt")

// Level returns the feature level that the request needs.
func (r *Request) Level() partition.Level {
	if r.Stage != Final || r.Lines[0].Op.Kind == partition.OpRenew {
		return partition.RenewalLevel
	}
	return partition.TxnLevel
}

// Line is one operation of a transaction.
type Line struct {
	// Op has the Key and the Condition. For a write it also has the Kind, which is OpPut, OpDelete or OpAdd, and the
	// arguments. The only line of a request may also be an OpRenew. A line without a Kind is a check or a get.
	Op  partition.Op
	Get bool
}

// Writes reports whether the line may change its key.
func (l *Line) Writes() bool { return l.Op.Kind != 0 }

// Response is the result of a transaction that was decided.
type Response struct {
	Committed bool           // otherwise a line has failed, and nothing took effect
	Repeated  bool           // an earlier request with the same idempotency key got this response
	Unlocked  bool           // it has read several keys without locking them
	Results   []Result       // for each line
	Info      partition.Info // of the lowest key, as far as it is known, even with an error
}

// Result is the result of one line. In a transaction that was not committed, only lines that failed have one.
type Result struct {
	partition.Outcome                // without Commit; for a get, Existed and Stamp describe the value
	Expires           partition.Time // of the key's value afterwards; the coordinator derives Outcome.TTL from it
	Value             []byte         // of a get

	// These never reach a client.
	AwaitsCommit bool // Expires is provisional, because the intent's TTL will run from the commit
	LacksValue   bool // a receipt has left the Value out
}

// fingerprintAt returns the fingerprint that a new receipt gets at a feature level. From partition.ReceiptLevel on it
// does not depend on the order of the lines.
func fingerprintAt(level partition.Level, lines []Line) uint64 {
	if level >= partition.ReceiptLevel && len(lines) > 1 {
		lines = slices.Clone(lines)
		slices.SortFunc(lines, func(a, b Line) int { return bytes.Compare(a.Op.Key, b.Op.Key) })
	}
	return fingerprint(lines)
}

// fingerprint hashes the lines, to detect that an idempotency key is used for another request. It is never 0.
func fingerprint(lines []Line) uint64 {
	c := wire.Borrow(wire.Encoder(256))
	defer c.Return()

	var hash xxhash.Digest
	hash.Reset()
	for i := range lines {
		c.Reset()
		lines[i].codeHead(c)
		size := len(lines[i].Op.Value)
		wire.Number(c, &size)
		hash.Write(c.Whole())
		hash.Write(lines[i].Op.Value)
	}
	return hash.Sum64() | 1
}

// codeHead codes a line without its value. Receipts store a hash of these bytes, so a new field must not change the
// encoding of a line that lacks it.
func (l *Line) codeHead(c *wire.Coder) {
	op := &l.Op
	hasStamps := op.Condition.IfStamp != nil
	hasMin := op.Add.Min != nil
	hasMax := op.Add.Max != nil

	wire.Byte(c, &op.Kind)
	c.Flags(&l.Get, &op.KeepEnd, &op.Condition.IfAbsent, &op.Condition.IfPresent, &hasStamps, &hasMin, &hasMax)
	c.Bytes(&op.Key)
	wire.Number(c, &op.TTL)
	c.Int(&op.Add.By)
	codeBound(c, hasMin, &op.Add.Min)
	codeBound(c, hasMax, &op.Add.Max)

	if hasStamps {
		wire.List(c, &op.Condition.IfStamp, 1)
		for i := range op.Condition.IfStamp {
			wire.Number(c, &op.Condition.IfStamp[i])
		}
	}

	c.Check(!l.Writes() || slices.Contains(writeKinds, op.Kind))
}

var writeKinds = []partition.OpKind{partition.OpPut, partition.OpDelete, partition.OpAdd, partition.OpRenew}

func codeBound(c *wire.Coder, present bool, bound **int64) {
	if !present {
		return
	}
	if c.Reading() {
		*bound = new(int64)
	}
	c.Int(*bound)
}

// minResultBytes is the size of the smallest encoded Result.
const minResultBytes = 5

func (r *Result) code(c *wire.Coder) {
	c.Flags(&r.Failed, &r.NoNumber, &r.Existed, &r.AwaitsCommit, &r.LacksValue)
	wire.Number(c, &r.Stamp)
	c.Int(&r.Sum)
	wire.Number(c, &r.Expires)
	c.Bytes(&r.Value)
}
