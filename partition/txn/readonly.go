package txn

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/wire"
)

// This file is the coordinator's side of a read without locks, whose argument is in doc.go. The primary's side is
// txn_look.go in package replica.

// LookLevel introduces the Look.
const LookLevel partition.Level = 9

// Look asks a primary whether a key is at rest. The same Look is sent twice, and the first one also reads the key. It
// stores nothing, and waits for no write and no lock.
type Look struct {
	Key []byte
	Get bool // the Value is wanted

	// AtRest is the response. It is also false if the primary cannot tell, or the values of one message exceed
	// MaxValueBytes.
	AtRest bool
	// Err is as in Step.
	Err error

	// The first look sets the other fields, if the key is at rest. The second takes Since and Expires back.
	Since   partition.EntryID // the primary's term, and the end of its log
	Existed bool
	Stamp   partition.Stamp
	Expires partition.Time
	Value   []byte
}

// IsFirst reports whether the key has yet to be read.
func (l *Look) IsFirst() bool { return l.Since.Term == 0 }

// CodeRequest codes what the primary gets.
func (l *Look) CodeRequest(c *wire.Coder) {
	c.Flags(&l.Get)
	c.Bytes(&l.Key)
	wire.Number(c, &l.Since.Term)
	wire.Number(c, &l.Since.Seq)
	wire.Number(c, &l.Expires)
}

// CodeResponse codes what the primary has set.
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

// mayReadUnlocked reports whether to try without locks. A single line is its own anchor, and takes none anyway.
func (co *coordinator) mayReadUnlocked() bool {
	return len(co.req.Lines) > 1 && co.onlyReads() && co.cluster.Level() >= LookLevel
}

// readUnlocked looks at all keys twice. If ok is false without an error, the request has to lock them.
func (co *coordinator) readUnlocked() (resp Response, ok bool, err error) {
	looks := make([]Look, len(co.req.Lines))
	for i := range looks {
		looks[i] = Look{Key: co.keyOf(i), Get: co.req.Lines[i].Get}
	}

	if ok, err := co.areAtRest(looks); !ok {
		return Response{}, false, err
	}
	// Whether the client learns of this or of a failed line depends on the lock order.
	if valueBytes(looks) > MaxValueBytes {
		return Response{}, false, nil
	}

	if !failpoint.On(failpoint.SkipSecondLook) {
		if ok, err := co.areAtRest(looks); !ok {
			return Response{}, false, err
		}
	}
	return co.responseOf(looks), true, nil
}

// areAtRest sends one round of looks.
func (co *coordinator) areAtRest(looks []Look) (bool, error) {
	co.cluster.Look(looks)
	for i := range looks {
		l := &looks[i]
		if l.Err != nil && co.hasCondition() {
			return false, nil // with locks, a failed condition refuses the request even if another key cannot be read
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

// responseOf evaluates the lines on what the looks have read, as primaries do for lines that lock.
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
