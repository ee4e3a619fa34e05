package replica

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"pipelinedht/partition"
)

func TestDeleteByPrefixIsRejectedIfItsCursorMayPrecedeAFence(t *testing.T) {
	fencedAt := start.Add(10 * time.Second)
	for name, c := range map[string]struct {
		prefix string
		issued time.Duration // after the fence
		adjust func(*Node)
		want   error
	}{
		"issued afterwards":  {"k", time.Millisecond, func(*Node) {}, nil},
		"issued before":      {"k", 0, func(*Node) {}, partition.ErrFenced},
		"another prefix":     {"j", -time.Second, func(*Node) {}, nil},
		"before the term":    {"j", -10 * time.Second, func(*Node) {}, partition.ErrFenced},
		"peers may be ahead": {"k", time.Millisecond, func(n *Node) { n.clock.uncertainty = time.Millisecond }, partition.ErrFenced},
		"a peer was ahead":   {"k", time.Second, func(n *Node) { n.clock.offset += time.Second }, partition.ErrFenced},
		"after a stall":      {"k", time.Second, func(n *Node) { n.clock.stalledAt = start }, errNoTime},
		"many later fences": {"k", 0, func(n *Node) {
			for i := range 2 * maxPrefixFences {
				n.FencePrefix(fmt.Append(nil, "other", i), fencedAt)
			}
		}, partition.ErrFenced},
	} {
		n := newServingPrimary(onePartition(1))
		n.clock = ttlClock{}
		n.clock.set(partition.Time(time.Hour), start)
		n.FencePrefix([]byte(c.prefix), fencedAt)
		op := partition.Op{Kind: partition.OpDelete, Key: []byte("key"), Term: putOp(1).Term, Attempt: 1, Issued: n.clock.at(fencedAt.Add(c.issued))}
		c.adjust(n)

		accepted, _, err := n.Propose(1, &op, Lookup{Read: true, Found: true}, fencedAt.Add(time.Second), 1000)
		if accepted != (c.want == nil) || !errors.Is(err, c.want) || len(n.prefixFences) > maxPrefixFences {
			t.Errorf("%s: accepted %v with %v and %d fences, want %v", name, accepted, err, len(n.prefixFences), c.want)
		}
	}
}

func TestFenceKeepsOnlyTheStartOfLongPrefix(t *testing.T) {
	n := newServingPrimary(onePartition(1))
	n.FencePrefix(make([]byte, 100<<10), start)
	if got := len(n.prefixFences[0].prefix); got != maxFencedPrefix {
		t.Errorf("the fence keeps %d bytes, want %d", got, maxFencedPrefix)
	}
}
