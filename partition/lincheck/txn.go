package lincheck

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Txn is a transaction with its outcome. A request for a single key is a transaction of one operation.
type Txn struct {
	Ops []Op
	// Plain sends the only operation as an ordinary GET, PUT or DELETE.
	Plain bool

	// An Executor sets these:
	Status  Status
	Results []Value // one for each operation; set only if Status is Committed
	Node    string  // name of the node that got the request; may be empty

	Called, Returned time.Duration
}

// Executor sends a transaction once, and sets its outcome.
type Executor func(*Txn)

// Op is one operation of a transaction.
type Op struct {
	Kind  Kind // Read, Write, Remove or Add
	Key   string
	Value string // for Write
	By    int64  // for Add; the sum must not become negative
	// If is an optional precondition: the key must still have this value. A Read with a precondition is only a check,
	// and returns no result.
	If *Value
}

// Value is a value with its ETag. The zero Value means that the key is absent, so writes must not use an empty Text.
type Value struct{ Text, Tag string }

// Status is the outcome of a transaction.
type Status uint8

const (
	Failed Status = iota // the transaction certainly had no effect
	Committed
	Refused // a condition or bound did not hold
	Unknown // the transaction may take effect at any time, or never
)

func (s Status) String() string { return [...]string{"failed", "committed", "refused", "unknown"}[s] }

type TxnCounts struct{ Committed, Refused, Failed, Unknown int }

// Count counts a transaction, unless it is a plain request.
func (c *TxnCounts) Count(t *Txn) {
	if !t.Plain {
		*[...]*int{Failed: &c.Failed, Committed: &c.Committed, Refused: &c.Refused, Unknown: &c.Unknown}[t.Status]++
	}
}

func (c TxnCounts) String() string {
	return fmt.Sprintf("%d committed, %d refused by a condition, %d failed, %d unknown", c.Committed, c.Refused, c.Failed, c.Unknown)
}

// ReadAll returns a transaction that gets the keys.
func ReadAll(keys ...string) *Txn {
	t := new(Txn)
	for _, key := range keys {
		t.Ops = append(t.Ops, Op{Kind: Read, Key: key})
	}
	return t
}

// Get returns a plain read of one key.
func Get(key string) *Txn { return &Txn{Ops: []Op{{Kind: Read, Key: key}}, Plain: true} }

// Writes reports whether the transaction has an operation other than a read.
func (t *Txn) Writes() bool {
	return slices.ContainsFunc(t.Ops, func(op Op) bool { return op.Kind != Read })
}

// Run executes the transaction, and times it on a clock that began at start.
func (t *Txn) Run(execute Executor, start time.Time) {
	t.Called = time.Since(start)
	execute(t)
	t.Returned = time.Since(start)
}

// observed returns the value that an operation's key had just before the transaction, if that is known and the
// transaction took effect.
func (t *Txn) observed(i int) (text string, ok bool) {
	switch op := &t.Ops[i]; {
	case op.If != nil:
		return op.If.Text, true
	case op.Kind == Read && t.Status == Committed:
		return t.Results[i].Text, true
	}
	return "", false
}

// String formats the transaction as a line, in the columns of History.Explain.
func (t *Txn) String() string {
	ops := make([]string, len(t.Ops))
	for i, op := range t.Ops {
		ops[i] = fmt.Sprintf("%v %s", op.Kind, op.Key)
		before, known := t.observed(i)
		if op.Kind == Write {
			ops[i] += fmt.Sprintf(" %q", op.Value)
		}
		if op.If != nil {
			ops[i] += fmt.Sprintf(" if it is %q", before)
		} else if known {
			ops[i] += fmt.Sprintf(" = %q", before)
		}
	}

	took := (t.Returned - t.Called).Round(100 * time.Microsecond)
	return fmt.Sprintf("%8.3f s %8v  %s: %s -> %v", t.Called.Seconds(), took, t.Node, strings.Join(ops, ", "), t.Status)
}
