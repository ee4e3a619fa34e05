package rpc

import (
	"fmt"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// SkipLevel is the feature level from which a primary may skip a key with a stuck lock in a listing (List.MaySkip).
const SkipLevel partition.Level = 8

// SizesLevel is the feature level from which listings can report the sizes of values.
const SizesLevel partition.Level = 8

// RangeLevel is the feature level that introduces reverse listings, and upper bounds for listings and counts.
const RangeLevel partition.Level = 9

// FromLevel is the feature level that introduces inclusive lower bounds for listings and counts.
const FromLevel partition.Level = 13

// List fetches one primary's share of a page of a listing.
type List struct {
	partition.Listing
	// LedAt, if not 0, is a ring version that is sent instead of Partitions. Partitions must then be all of the
	// primary's partitions in that version of the map. A primary with another map returns partition.ErrNotPrimary.
	// LedAt needs partition.IndexLevel.
	LedAt partition.Version
	// MaySkip lets the primary skip a key whose lock is stuck, instead of rejecting the whole partition. Only the
	// caller can tell whether the merged page reaches that key.
	MaySkip bool

	Page       partition.Page // covers all partitions but those in Refused
	Skipped    [][]byte       // skipped keys that may belong in Page; see merge.Missing
	Refused    []partition.ID // partitions that the primary cannot read now
	RefusedErr error          // why the partitions in Refused cannot be read; nil if there are none
}

// errRefused is the generic reason given when a remote primary cannot read some partitions of a listing. The response
// does not carry the actual error.
var errRefused = fmt.Errorf("%w: some partitions cannot be read at present", partition.ErrUnavailable)

func (q *List) opcode() byte { return 'l' }

// Lane implements Call.
func (q *List) Lane() (lane partition.Lane, longPoll bool) { return laneFor(q.Bytes), false }

func (q *List) request(c *wire.Coder) {
	// An older node ignores unknown flags, but rejects extra fields. So Reverse always sends Before, to keep such a
	// node from listing in the wrong direction.
	hasBefore := len(q.Before) > 0 || q.Reverse
	hasFrom := len(q.From) > 0
	c.Flags(&q.Values, &q.KeysOnly, &q.MaySkip, &q.Sizes, &hasBefore, &q.Reverse, &hasFrom) // KeysOnly needs partition.IndexLevel
	wire.Number(c, &q.Limit)
	wire.Number(c, &q.Bytes)
	codeShare(c, &q.Partitions, &q.LedAt)
	c.Bytes(&q.Prefix)
	c.Bytes(&q.After)
	c.Bytes(&q.Delimiter)
	if hasBefore {
		c.Bytes(&q.Before)
	}
	if hasFrom {
		c.Bytes(&q.From)
	}
	c.Check(hasBefore == (len(q.Before) > 0 || q.Reverse) && hasFrom == (len(q.From) > 0))
}

// codeShare encodes or decodes the partitions that a request covers. If ledAt is not 0, it sends an empty list and that
// ring version, which stands for all of the primary's partitions in that version of the map.
func codeShare(c *wire.Coder, partitions *[]partition.ID, ledAt *partition.Version) {
	if *ledAt != 0 {
		partitions = new([]partition.ID)
	}
	codePartitions(c, partitions)
	if len(*partitions) == 0 {
		wire.Number(c, ledAt)
		c.Check(*ledAt != 0)
	}
}

func (q *List) response(c *wire.Coder) {
	codePartitions(c, &q.Refused)
	c.Bytes(&q.Page.Next)
	wire.List(c, &q.Page.Items, minListedBytes)
	for i := range q.Page.Items {
		item := &q.Page.Items[i]
		codeListed(c, &item.IsPrefix, item)
		if q.Sizes {
			wire.Number(c, &item.Record.LeftOut)
		}
	}

	if q.MaySkip {
		wire.List(c, &q.Skipped, 1)
		for i := range q.Skipped {
			c.Bytes(&q.Skipped[i])
		}
	}

	if c.Reading() && len(q.Refused) > 0 {
		q.RefusedErr = errRefused
	}
	if c.Reading() && len(q.Page.Next) == 0 {
		q.Page.Next = nil // the last page
	}
}
