package replica

import (
	"bytes"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
)

// Late deletes by prefix (P27)
//
// A request of a delete by prefix names no keys. If it survives in a frozen node or in the network, it removes whatever
// the prefix holds when it arrives. For example, a client gives up on a request, finishes the delete through another
// node, and restores a backup. Then the frozen node resumes. Versions cannot protect the restored keys, because theirs
// are old.
//
// So a request deletes only with a cursor from an earlier response, and each delete carries the time at which that
// cursor was issued (Op.Issued). Before a delete by prefix succeeds, it sets a fence at the primary of every partition.
// The primary rejects a delete if its cursor may have been issued
//
//   - before a fence that covers the key. That includes every request that the successful call has sent, and those of
//     all calls that were interrupted before it;
//   - before this primary began to serve. Fences are not stored, so an earlier primary or process may have had one;
//   - more than partition.PrefixDeleteLifetime ago. So even a call that is never finished stops deleting.
//
// A delete that was accepted before the fence has its place in the log, ahead of every later write. One that waits for a
// lock is checked again when its turn comes. A call that is still running gets a new cursor and continues, so a fence
// only costs it a round trip.

// These limit the memory of fences. A fence that covers too many keys only costs other calls a round trip.
const (
	// maxPrefixFences is how many fences a node keeps apart. Older ones count as covering all keys.
	maxPrefixFences = 256
	// maxFenceBytes is how many bytes of its prefix a fence keeps.
	maxFenceBytes = 1 << 10
)

// prefixFence records that a delete by prefix was about to succeed.
type prefixFence struct {
	prefix []byte
	at     health.Instant
}

// FencePrefix sets a fence for all partitions of this node. It counts for a partition only if a CheckRead succeeds
// afterwards, which proves that any later primary has yet to begin serving.
func (n *Node) FencePrefix(prefix []byte, now health.Instant) {
	n.setTime(now)
	if len(n.prefixFences) == maxPrefixFences {
		n.prefixFences = slices.Delete(n.prefixFences, 0, 1)
		n.prefixFences[0].prefix = nil
	}
	n.prefixFences = append(n.prefixFences, prefixFence{bytes.Clone(prefix[:min(len(prefix), maxFenceBytes)]), n.now})
}

// checkFences returns partition.ErrOldCursor if the operation may be left over from a delete by prefix that has ended.
func (p *primary) checkFences(op *partition.Op) error {
	if op.Issued == 0 {
		return nil
	}
	n := p.node
	now := n.Time(n.now)
	if now == 0 {
		return errNoTime
	}

	// The issuer's clock may have been ahead of this one. Instants are converted to the TTL clock only now, so if that
	// clock has jumped ahead meanwhile, the fences have moved with it.
	mayPrecede := func(at health.Instant) bool { return op.Issued <= n.clock.at(at.Add(n.clock.uncertainty)) }
	hasExpired := mayPrecede(n.now.Add(-partition.PrefixDeleteLifetime)) && !failpoint.On(failpoint.DeleteAfterDeadline)
	isOfEarlierPrimary := mayPrecede(p.servingSince) && !failpoint.On(failpoint.ForgetFences)
	if hasExpired || isOfEarlierPrimary {
		return partition.ErrOldCursor
	}

	for _, fence := range slices.Backward(n.prefixFences) {
		if !mayPrecede(fence.at) {
			break
		}
		if bytes.HasPrefix(op.Key, fence.prefix) && !failpoint.On(failpoint.IgnoreFences) {
			return partition.ErrOldCursor
		}
	}
	return nil
}
