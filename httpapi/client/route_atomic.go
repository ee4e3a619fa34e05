package client

import (
	"slices"

	"pipelinedht/httpapi/record"
)

// This file chooses the node and the connection of a transaction.

// maxMuxOperations limits a multiplexed transaction, so that its response fits in one frame even if every operation
// fails.
const maxMuxOperations = 32

// routeKey returns the key whose primary should coordinate a transaction, or "" if the current node should.
func (s session) routeKey(keys []string) string {
	if !s.failsOver() {
		return ""
	}
	// A transaction's response does not name a primary, so the routes must be refreshed from the partition map.
	s.countForwarded()

	l := s.cluster.layout.Load()
	if l == nil || len(l.primaries) == 0 {
		return ""
	}

	// Avoid a distant coordinator, whose round trips to nearby primaries would all be slow.
	key := l.bestCoordinator(keys)
	if n := s.routeTo(key); n == nil || !n.isNear() {
		return ""
	}
	return key
}

// bestCoordinator returns the key whose primary would need the fewest round trips as the coordinator. A transaction
// takes one round of messages to the lowest key's primary, and two rounds to all the other keys' primaries. The
// coordinator saves those two rounds only if it is the primary of all the other keys.
func (l *layout) bestCoordinator(keys []string) string {
	lowest, highest := slices.Min(keys), slices.Max(keys)
	primary := l.primaryOf(highest)
	for _, key := range keys {
		if key != lowest && l.primaryOf(key) != primary {
			return lowest
		}
	}
	return highest
}

// hasShortResponse reports whether the response to a transaction surely fits into a frame.
func hasShortResponse(operations []record.Operation) bool {
	return len(operations) <= maxMuxOperations && !hasGet(operations)
}

// canMuxTxn reports whether a transaction may use the multiplexed connection.
func (c *call) canMuxTxn() bool { return c.isMuxRead || (c.hasShortResponse && c.layout != nil) }

// canMuxRead reports whether the call is a read-only transaction that may be multiplexed.
func (c *call) canMuxRead() bool { return c.isAtomic() && c.readOnly && len(c.txnKeys) <= maxMuxGets }
