package memory

import (
	"bytes"
	"errors"
	"testing"
)

func TestReleasedPagesAreDiscarded(t *testing.T) { expectDiscarded(t, releasePages) }

// expectDiscarded checks that release drops the contents of a mapping, which shows that its memory was freed, and that
// the mapping can be used again.
func expectDiscarded(t *testing.T, release func([]byte) error) {
	const size = 36 << 10 // not a multiple of the 16 KiB pages of a Mac
	b, err := mapPages(size)
	if err != nil {
		t.Fatal(err)
	}

	for range 2 {
		copy(b, bytes.Repeat([]byte{1}, size))
		// Arena.Close releases chunks that were released before.
		if err := errors.Join(release(b), release(b), reusePages(b)); err != nil {
			t.Fatal(err)
		}
		if kept := bytes.Count(b, []byte{1}); kept != 0 {
			t.Fatalf("%d of %d bytes kept their contents, want none", kept, size)
		}
	}
}
