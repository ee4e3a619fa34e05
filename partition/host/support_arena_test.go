package host

import (
	"bytes"
	"testing"
)

func TestArenaCopiesDoNotOverlap(t *testing.T) {
	var a arena
	sizes := []int{1, 1, 0, 100, 3, maxArenaChunk / 8, maxArenaChunk + 1, 2}
	var copies [][]byte
	for i, size := range sizes {
		original := bytes.Repeat([]byte{byte(i + 1)}, size)
		copies = append(copies, a.clone(original, len(sizes)-i))
		clear(original)
	}

	for i, got := range copies {
		if want := bytes.Repeat([]byte{byte(i + 1)}, sizes[i]); got == nil || !bytes.Equal(got, want) {
			t.Errorf("copy %d is %.10q, want %.10q", i, got, want)
		}
		_ = append(got, 0xff) // must not overwrite the next copy
	}
}
