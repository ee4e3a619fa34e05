package client

import "testing"

func TestScratchBufferServesOnlyOneAttempt(t *testing.T) {
	b := newScratchBuffer()
	defer b.release()
	if first, hedged := b.take(10), b.take(10); &first[0] == &hedged[0] {
		t.Error("two attempts got the same memory")
	}
}
