package storage

import "testing"

// A commit comes between a scan's read and its extension of the gap.
func TestGapNeverCoversConcurrentEntry(t *testing.T) {
	for written, want := range map[string]string{"a": "x", "b": "b", "c": "c", "p": "p", "y": "x"} {
		var g indexGaps
		lower, upper := []byte("b"), []byte("z")
		g.add(lower)
		_, gap := g.skip(lower, upper)
		g.extend(gap, []byte("m"))

		_, gap = g.skip(lower, upper)
		g.endAt([]byte(written))
		g.skip(lower, upper) // a second scan must not raise the limit again
		g.extend(gap, []byte("x"))
		start, _ := g.skip(lower, upper)
		if string(start) != want {
			t.Errorf("after a write of %q, a scan starts at %q, want %q", written, start, want)
		}
	}
}
