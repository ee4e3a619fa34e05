package replica

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"pipelinedht/partition"
)

func TestDeleteByPrefixIsRejectedIfItsCursorMayPrecedeAFence(t *testing.T) {
	fenceTime := start.Add(10 * time.Second)
	for name, c := range map[string]struct {
		prefix string
		issued time.Duration // after the fence
		adjust func(*Node)
		want   error
	}{
		"issued afterwards":  {"k", time.Millisecond, func(*Node) {}, nil},
		"issued before":      {"k", 0, func(*Node) {}, partition.ErrOldCursor},
		"another prefix":     {"j", -time.Second, func(*Node) {}, nil},
		"before the term":    {"j", -10 * time.Second, func(*Node) {}, partition.ErrOldCursor},
		"peers may be ahead": {"k", time.Millisecond, func(n *Node) { n.clock.uncertainty = time.Millisecond }, partition.ErrOldCursor},
		"a peer was ahead":   {"k", time.Second, func(n *Node) { n.clock.offset += time.Second }, partition.ErrOldCursor},
		"after a stall":      {"k", time.Second, func(n *Node) { n.clock.stalledAt = start }, errNoTime},
		"many later fences": {"k", 0, func(n *Node) {
			for i := range 2 * maxPrefixFences {
				n.FencePrefix(fmt.Append(nil, "other", i), fenceTime)
			}
		}, partition.ErrOldCursor},
	} {
		n := newServingPrimary(onePartition(1))
		n.clock = ttlClock{}
		n.clock.set(partition.Time(time.Hour), start)
		n.FencePrefix([]byte(c.prefix), fenceTime)
		op := partition.Op{Kind: partition.OpDelete, Key: []byte("key"), Term: putOp(1).Term, Attempt: 1, Issued: n.clock.at(fenceTime.Add(c.issued))}
		c.adjust(n)

		accepted, _, err := n.Propose(1, &op, Lookup{Read: true, Found: true}, fenceTime.Add(time.Second), 1000)
		if accepted != (c.want == nil) || !errors.Is(err, c.want) || len(n.prefixFences) > maxPrefixFences {
			t.Errorf("%s: accepted %v with %v and %d fences, want %v", name, accepted, err, len(n.prefixFences), c.want)
		}
	}
}

func TestFenceKeepsOnlyTheStartOfLongPrefix(t *testing.T) {
	n := newServingPrimary(onePartition(1))
	n.FencePrefix(make([]byte, 100<<10), start)
	if got := len(n.prefixFences[0].prefix); got != maxFenceBytes {
		t.Errorf("the fence keeps %d bytes, want %d", got, maxFenceBytes)
	}
}
