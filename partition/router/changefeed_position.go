package router

import (
	"math"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// position is a changefeed's progress in the partitions of one poller. It is immutable, so changefeeds that keep up
// share one position, and a response advances them all at once.
type position struct {
	parts  []partPosition      // in the order of poller.partitions
	closed partition.Timestamp // minimum of the parts' closed timestamps
	asOf   time.Duration       // minimum of the parts' asOf
}

// partPosition is a changefeed's progress in one partition.
type partPosition struct {
	cursor rpc.Cursor
	closed partition.Timestamp // all changes up to this timestamp were fetched; 0 until the log is first read to its end
	asOf   time.Duration       // all writes that were acknowledged by this time were fetched; since sharedFeed.start
}

func newPosition(parts []partPosition) *position {
	p := &position{parts: parts, closed: ^partition.Timestamp(0), asOf: math.MaxInt64}
	for i := range parts {
		p.closed = min(p.closed, parts[i].closed)
		p.asOf = min(p.asOf, parts[i].asOf)
	}
	return p
}

// positionsOf returns the distinct positions of some subscriptions.
func positionsOf(subscriptions []*subscription) (positions []*position) {
	for _, s := range subscriptions {
		if !slices.Contains(positions, s.at) {
			positions = append(positions, s.at)
		}
	}
	return positions
}

// needs reports whether to poll part i. A new changefeed reads every partition once before it polls any partition
// again, so that the initial state comes before later changes.
func (p *position) needs(i int) bool { return p.closed > 0 || p.parts[i].closed == 0 }

// precedes reports whether a poll from p covers every change that a poll from other would fetch.
func (p *position) precedes(other *position) bool {
	if p == other {
		return true
	}

	for i := range p.parts {
		if p.needs(i) != other.needs(i) {
			return false
		}
		if p.needs(i) && !isAtOrBefore(p.parts[i].cursor, other.parts[i].cursor) {
			return false
		}
	}
	return true
}

// isAtOrBefore reports whether cursor a is known to be at or before b in the same log. Only the primary can locate a
// timestamp in its log, so a timestamp cursor matches only itself.
func isAtOrBefore(a, b rpc.Cursor) bool {
	areEntries := a.Kind == rpc.AfterEntry && b.Kind == rpc.AfterEntry
	return a == b || (areEntries && a.Entry.Seq <= b.Entry.Seq)
}
