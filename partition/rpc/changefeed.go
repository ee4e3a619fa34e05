package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// Poll is the question of a feed to a primary: what has changed in these partitions since a position in their
// logs? If nothing has changed, the answer waits for the next change, or for a while.
//
// A log has no values. So the answer has the present value of each key that the log names. It is read in the
// same way as for a client, so no feed sends a value that could be lost later. A key that was written ten
// times since then comes once.
type Poll struct {
	Version partition.Version // the primary answers by this map or a newer one
	Wait    bool
	// ID is random, or 0. A poll with an ID waits until there is news, however long that takes. Meanwhile
	// the feed asks for it by Quiet. Only nodes of ProgressLevel know that.
	ID     uint64
	Prefix []byte
	Bytes  int // about how much memory the answer may take
	Parts  []Part

	// Closed, in the answer, is a stamp below the stamps of all later changes in the partitions whose state
	// is Complete. Only imports may have older stamps.
	Closed partition.Stamp
}

// Part is a partition in a poll, and in its answer.
type Part struct {
	Partition partition.ID
	At        Place // in the answer: the position that the answer reaches

	// In the answer:
	Moved   bool // At has changed
	State   PartState
	Changes []Change
}

// hasUpdate reports whether an answer says more about the partition than that nothing has changed.
func (p *Part) hasUpdate() bool { return p.Moved || p.State != Complete }

// MoveTo sets the position that the answer reaches.
func (p *Part) MoveTo(entry partition.EntryID) {
	p.At, p.Moved = Place{Kind: AfterEntry, Entry: entry}, true
}

// PartState says how much of a partition's changes an answer has.
type PartState uint8

// States of a Part.
const (
	Complete PartState = iota // all changes that are committed
	Partial                   // some, and there are more
	Cut                       // the log is too short, so changes before the new position may be missing
	Refused                   // nothing: the node cannot read the partition now
)

// Place is a feed's position in a partition's log.
type Place struct {
	Kind  CursorKind
	Entry partition.EntryID // AfterEntry; zero: at the beginning
	Stamp partition.Stamp   // AfterStamp
}

// CursorKind says how a Place is given.
type CursorKind uint8

// Kinds of places.
const (
	AtEnd      CursorKind = iota // where the log ends now
	AfterEntry                   // after an entry
	AfterStamp                   // after everything that was written up to a closed stamp
)

// Change is the latest state of a key.
type Change struct {
	partition.Listed
	Deleted bool
}

func (q *Poll) opcode() byte { return 'p' }

// Lane implements Call.
func (q *Poll) Lane() (lane partition.Lane, longPoll bool) { return partition.Small, true }

func (q *Poll) request(c *wire.Coder) {
	hasID := q.ID != 0
	c.Flags(&q.Wait, &hasID)
	wire.Number(c, &q.Version)
	wire.Number(c, &q.Bytes)
	partitions := make([]partition.ID, len(q.Parts))
	for i := range q.Parts {
		partitions[i] = q.Parts[i].Partition
	}
	codePartitions(c, &partitions)
	c.Check(len(partitions) > 0)
	if c.Reading() {
		q.Parts = make([]Part, len(partitions))
	}
	for i, p := range partitions {
		part := &q.Parts[i]
		if c.Reading() {
			part.Partition = p
		}
		part.At.code(c)
	}
	if c.Bytes(&q.Prefix); hasID {
		wire.Number(c, &q.ID)
	}
}

func (at *Place) code(c *wire.Coder) {
	switch wire.Byte(c, &at.Kind); at.Kind {
	case AtEnd:
	case AfterEntry:
		codeEntry(c, &at.Entry)
	case AfterStamp:
		wire.Number(c, &at.Stamp)
	default:
		c.Check(false)
	}
}

func codeEntry(c *wire.Coder, id *partition.EntryID) {
	wire.Number(c, &id.Term)
	wire.Number(c, &id.Seq)
}

// response codes only the partitions for which there is news.
func (q *Poll) response(c *wire.Coder) {
	wire.Number(c, &q.Closed)
	updated := make([]int, 0, len(q.Parts))
	for i := range q.Parts {
		if q.Parts[i].hasUpdate() {
			updated = append(updated, i)
		}
	}
	wire.List(c, &updated, 6)
	for _, i := range updated {
		if wire.Number(c, &i); i >= len(q.Parts) {
			c.Check(false)
			return
		}
		q.Parts[i].code(c)
	}
}

// code codes the answer for one partition.
func (p *Part) code(c *wire.Coder) {
	moved, entry := p.Moved, p.At.Entry
	wire.Byte(c, &p.State)
	c.Flags(&moved)
	codeEntry(c, &entry)
	wire.List(c, &p.Changes, minListedBytes)
	for i := range p.Changes {
		codeListed(c, &p.Changes[i].Deleted, &p.Changes[i].Listed)
	}
	c.Check(p.State <= Refused)
	if c.Reading() && moved {
		p.MoveTo(entry)
	}
}
