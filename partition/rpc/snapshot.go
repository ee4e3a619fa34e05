package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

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
func (q *SnapshotPage) Lane() (lane partition.Lane, longPoll bool) { return partition.Bulk, false }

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
	wire.List(c, &q.Items, minListedBytes)
	for i := range q.Items {
		var unused bool
		codeListed(c, &unused, &q.Items[i])
	}
}
