package rpc

import (
	"fmt"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// List asks a primary for its part of a page.
type List struct {
	partition.Listing

	Page    partition.Page // of all partitions except Refused
	Refused []partition.ID // which the primary cannot read now
	Why     error          // the reason; nil: none are refused
}

// errRefused is List.Why if the primary is another node.
var errRefused = fmt.Errorf("%w: some partitions cannot be read at present", partition.ErrUnavailable)

func (q *List) opcode() byte { return 'l' }

// Lane implements Call.
func (q *List) Lane() (lane partition.Lane, waits bool) { return laneFor(q.Bytes), false }

func (q *List) request(c *wire.Coder) {
	c.Flags(&q.Values)
	wire.Number(c, &q.Limit)
	wire.Number(c, &q.Bytes)
	codePartitions(c, &q.Partitions)
	c.Bytes(&q.Prefix)
	c.Bytes(&q.After)
	c.Bytes(&q.Delimiter)
	c.Check(len(q.Partitions) > 0)
}

func (q *List) response(c *wire.Coder) {
	codePartitions(c, &q.Refused)
	c.Bytes(&q.Page.Next)
	wire.List(c, &q.Page.Items, listedBytes)
	for i := range q.Page.Items {
		item := &q.Page.Items[i]
		codeListed(c, &item.IsPrefix, item)
	}
	if c.Reading() && len(q.Refused) > 0 {
		q.Why = errRefused
	}
	if c.Reading() && len(q.Page.Next) == 0 {
		q.Page.Next = nil // the last page
	}
}

// SnapshotPageBytes is the size of a Piece. It is small, so that a client's request waits for little work.
const SnapshotPageBytes = 64 << 10

// SnapshotPage asks for the next records of a view that the primary has opened of a partition. Question and answer
// use the same fields.
type SnapshotPage struct {
	Partition partition.ID
	View      uint64 // a random number; 0: open a view, or, in the answer, it is read to its end
	Prefix    []byte // of the keys in a view that is opened; needs level 4
	After     []byte // the last key that was read
	MaxBytes  int    // bytes

	// In the answer:
	Needs int // the next value alone needs so many bytes: ask again with this number as Most
	Items []partition.Listed
}

func (q *SnapshotPage) opcode() byte { return 's' }

// Lane implements Call.
func (q *SnapshotPage) Lane() (lane partition.Lane, waits bool) { return partition.Bulk, false }

func (q *SnapshotPage) request(c *wire.Coder) {
	wire.Number(c, &q.Partition)
	wire.Number(c, &q.View)
	wire.Number(c, &q.MaxBytes)
	if q.View == 0 {
		c.Rest(&q.Prefix)
	} else {
		c.Rest(&q.After)
	}
}

func (q *SnapshotPage) response(c *wire.Coder) {
	wire.Number(c, &q.View)
	wire.Number(c, &q.Needs)
	c.Bytes(&q.After)
	wire.List(c, &q.Items, listedBytes)
	for i := range q.Items {
		var unused bool
		codeListed(c, &unused, &q.Items[i])
	}
}

// listedBytes is the least number of bytes that codeListed writes.
const listedBytes = 5

// codeListed codes an item of a listing, a backup or a feed. The meaning of flag depends on which of them it
// is.
// Carries all fields of partition.Record.
func codeListed(c *wire.Coder, flag *bool, item *partition.Listed) {
	c.Flags(flag, &item.LeftOut)
	c.Bytes(&item.Key)
	wire.Number(c, &item.Record.Stamp)
	wire.Number(c, &item.TTL)
	c.Bytes(&item.Record.Value)
}

// roomForAll returns about how many bytes codeListed writes for all items.
func roomForAll(items []partition.Listed) (bytes int) {
	for i := range items {
		bytes += len(items[i].Key) + len(items[i].Record.Value) + 24
	}
	return bytes
}

// codePartitions codes ascending numbers. Each is coded as its difference from the number before.
func codePartitions(c *wire.Coder, partitions *[]partition.ID) {
	wire.List(c, partitions, 1)
	last := partition.ID(0)
	for i := range *partitions {
		p := &(*partitions)[i]
		more := *p - last
		wire.Number(c, &more)
		last += more
		c.Check(last >= more) // or the number is too large
		if c.Reading() {
			*p = last
		}
	}
}
