package txn

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/wire"
)

// This file is the coordinator's side of optimistic (lock-free) reads, which doc.go explains. The primary's side is
// txn_optimistic_read.go in package replica.

// LookLevel is the feature level that introduces optimistic reads.
const LookLevel partition.Level = 9

// Look is the optimistic read of one key. It is sent to the key's primary twice: the read round reads the key, and the
// validation round confirms that the key is unchanged. It stores nothing, and never waits for a write or a lock.
type Look struct {
	Key []byte
	Get bool // return the key's value, not only its version

	// AtRest is set by the primary if the key has no pending write and is unchanged since the read round. It is false
	// if the primary cannot tell, or the values in one message exceed MaxValueBytes.
	AtRest bool
	// Err is set if the call to the primary failed; see Step.Err.
	Err error

	// The read round sets the remaining fields if AtRest is true. The validation round sends Since and Expires back to
	// the primary.
	Since   partition.EntryID // the primary's term, and the end of its log
	Existed bool
	Stamp   partition.Stamp
	Expires partition.Time
	Value   []byte
}

// IsFirst reports whether l is in the read round, as opposed to the validation round.
func (l *Look) IsFirst() bool { return l.Since.Term == 0 }

// CodeRequest encodes or decodes the fields sent to the primary.
func (l *Look) CodeRequest(c *wire.Coder) {
	c.Flags(&l.Get)
	c.Bytes(&l.Key)
	wire.Number(c, &l.Since.Term)
	wire.Number(c, &l.Since.Seq)
	wire.Number(c, &l.Expires)
}

// CodeResponse encodes or decodes the fields that the primary returns.
func (l *Look) CodeResponse(c *wire.Coder, isFirst bool) {
	if !isFirst {
		c.Flags(&l.AtRest)
		return
	}

	c.Flags(&l.AtRest, &l.Existed)
	wire.Number(c, &l.Since.Term)
	wire.Number(c, &l.Since.Seq)
	wire.Number(c, &l.Stamp)
	wire.Number(c, &l.Expires)
	c.Bytes(&l.Value)
}

// mayReadOptimistically reports whether to try an optimistic read. A request with a single operation takes no lock
// anyway.
func (co *coordinator) mayReadOptimistically() bool {
	return len(co.req.Lines) > 1 && co.onlyReads() && co.cluster.Level() >= LookLevel
}

// readOptimistically runs both rounds of an optimistic read. If ok is false and err is nil, the request must fall back
// to locking.
func (co *coordinator) readOptimistically() (resp Response, ok bool, err error) {
	looks := make([]Look, len(co.req.Lines))
	for i := range looks {
		looks[i] = Look{Key: co.keyOf(i), Get: co.req.Lines[i].Get}
	}

	if ok, err := co.sendOptimisticRound(looks); !ok {
		return Response{}, false, err
	}
	// Fall back to locking, because the lock order determines whether the client gets ErrReadTooLarge or a failed
	// condition.
	if valueBytes(looks) > MaxValueBytes {
		return Response{}, false, nil
	}

	if !failpoint.On(failpoint.SkipSecondLook) {
		if ok, err := co.sendOptimisticRound(looks); !ok {
			return Response{}, false, err
		}
	}
	return co.responseOf(looks), true, nil
}

// sendOptimisticRound sends one round of an optimistic read, and reports whether it succeeded for all keys.
func (co *coordinator) sendOptimisticRound(looks []Look) (bool, error) {
	co.cluster.Look(looks)
	for i := range looks {
		l := &looks[i]
		if l.Err != nil && co.hasCondition() {
			return false, nil // fall back to locking, which can report a failed condition despite an unreadable key
		}
		if l.Err != nil {
			return false, co.failedIn(co.cluster.PartitionOf(l.Key), l.Err)
		}
	}
	return !slices.ContainsFunc(looks, func(l Look) bool { return !l.AtRest }), nil
}

func (co *coordinator) hasCondition() bool {
	return slices.ContainsFunc(co.req.Lines, func(l Line) bool { return !l.Op.Condition.Always() })
}

func valueBytes(looks []Look) (bytes int) {
	for i := range looks {
		bytes += len(looks[i].Value)
	}
	return bytes
}

// responseOf builds the response to an optimistic read. It evaluates the conditions, which primaries do in a locking
// transaction.
func (co *coordinator) responseOf(looks []Look) Response {
	resp := Response{Committed: true, Unlocked: true, Results: make([]Result, len(looks))}
	for i := range looks {
		l := &looks[i]
		res := &resp.Results[i]
		res.Existed = l.Existed
		res.Stamp = l.Stamp

		if !co.req.Lines[i].Op.Condition.Holds(l.Existed, l.Stamp) {
			res.Failed = true
			resp.Committed = false
		} else if l.Get {
			res.Value = l.Value
			res.Expires = l.Expires
		}
	}

	if !resp.Committed {
		dropSuccesses(resp.Results)
	}
	co.setTTLs(resp.Results)
	return resp
}
