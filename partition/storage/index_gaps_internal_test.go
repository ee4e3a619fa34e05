package storage

import (
	"fmt"
	"testing"
)

// A commit comes between a scan's second read and its confirmation of the gap.
func TestCachedEmptyRangeExcludesConcurrentlyWrittenKey(t *testing.T) {
	for written, want := range map[string]string{"a": "x", "b": "b", "c": "c", "p": "p", "y": "x"} {
		var g indexGaps
		run := indexGap{start: []byte("b"), end: []byte("z"), deleted: 10 * minGapKeys}
		g.propose(run)
		g.confirm([]byte("m"))

		g.propose(run)
		g.splitAt([]byte(written))
		g.propose(run) // a second scan must not lengthen the proposal again
		g.confirm([]byte("x"))

		start, _ := g.firstUncoveredRange(run.start, run.end)
		if string(start) != want {
			t.Errorf("after a write of %q, a scan starts at %q, want %q", written, start, want)
		}
	}
}

func TestCacheOfEmptyIndexRangesKeepsRecentlyUsedRange(t *testing.T) {
	var g indexGaps
	for i := range 2 * maxIndexGaps {
		run := indexGap{start: fmt.Append(nil, i, "a"), end: fmt.Append(nil, i, "b"), deleted: minGapKeys}
		g.propose(run)
		g.confirm(run.end)

		start, _ := g.firstUncoveredRange([]byte("0a"), []byte("z"))
		if string(start) != "0b" || len(g.gaps) > maxIndexGaps {
			t.Fatalf("with %d gaps, a scan starts at %q", len(g.gaps), start)
		}
	}
}
