package client

import (
	"slices"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
)

// This file chooses the node and the connection of a transaction.

const (
	// mergedTxnLevel is the feature level at which all nodes take transactions on a shared connection.
	mergedTxnLevel partition.Level = 9
	// maxMergedLines keeps the response within a frame, even if each line has an error.
	maxMergedLines = 32
)

// routeKey returns the key whose primary should coordinate a transaction, or "" to leave that to the current node.
func (s session) routeKey(keys []string) string {
	if !s.failsOver() {
		return ""
	}
	s.countForwarded() // the response names no primary, so only the ring keeps the routes current

	l := s.cluster.layout.Load()
	if l == nil || len(l.primaries) == 0 {
		return ""
	}

	// From a far coordinator, each round with a near primary would be far too.
	key := l.bestCoordinator(keys)
	if n := s.routeTo(key); n == nil || !n.isNear() {
		return ""
	}
	return key
}

// bestCoordinator returns the key whose primary saves most round trips. A coordinator has one round with the primary of
// the lowest key, and two with those of all others at once. It saves these two only if it leads all of them.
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
	return len(operations) <= maxMergedLines && !slices.ContainsFunc(operations, func(o record.Operation) bool { return o.Op == "get" })
}

// isMergeableTxn reports whether a transaction may use the shared connection. An older node would decline each one.
func (c *call) isMergeableTxn() bool {
	return c.hasShortResponse && c.layout != nil && c.layout.level >= mergedTxnLevel
}
