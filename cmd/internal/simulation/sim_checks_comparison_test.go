package simulation

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"pipelinedht/partition"
)

// In a world, the nodes compare their replicas all the time. None may ever find a difference. compareReplicas checks them
// independently, at the end.

// differenceAlarm is a log handler that fails the test if a node reports a difference, however briefly.
type differenceAlarm struct{ t *testing.T }

func (a differenceAlarm) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelError }
func (a differenceAlarm) WithAttrs([]slog.Attr) slog.Handler           { return a }
func (a differenceAlarm) WithGroup(string) slog.Handler                { return a }

func (a differenceAlarm) Handle(_ context.Context, r slog.Record) error {
	if r.Message != "replicas differ" {
		return nil
	}

	var attrs []slog.Attr
	for attr := range r.Attrs {
		attrs = append(attrs, attr)
	}
	a.t.Errorf("a node has found that replicas differ: %v", attrs)
	return nil
}

// awaitComparison waits until all partitions have been compared anew, and returns the pages that the nodes have compared
// since their starts. Below partition.CompareLevel there must be none.
func (c *cluster) awaitComparison(members []string) (pages int64) {
	c.t.Helper()
	start := time.Now()
	ring := c.node(members[0]).Ring()
	isOn := ring.Level >= partition.CompareLevel

	c.eventually(time.Minute, "the replicas are compared", func() error {
		pages = 0
		for _, name := range members {
			mbr := c.node(name).Membership()
			got := mbr.Host().Status().Comparison
			pages += got.Pages

			isDone := got.Oldest != nil && got.Oldest.After(start)
			if isOn && !isDone && leadsReplicatedPartition(ring, mbr.Record.Node) {
				return fmt.Errorf("%s has got as far as %+v", name, got)
			}
		}
		return nil
	})

	if !isOn && pages > 0 {
		c.t.Errorf("%d pages were compared at feature level %d, want none", pages, ring.Level)
	}
	return pages
}

func leadsReplicatedPartition(m *partition.Map, node partition.NodeID) bool {
	for _, row := range m.Table {
		if row.Primary == node && len(row.InSync) > 1 {
			return true
		}
	}
	return false
}
