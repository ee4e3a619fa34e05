package private

import "testing"

func TestBatchIsFullAfterItsLastWholeGroup(t *testing.T) {
	const maxBytes = 250_000
	for lineBytes, want := range map[int]int{25: 10_000, 100: 2000, 200: 1000, 500: 500, 300_000: 1} {
		lines := 1
		for !IsBatchFull(lines, lines*lineBytes, maxBytes) {
			lines++
		}
		if lines != want {
			t.Errorf("lines of %d bytes: the batch is full after %d, want %d", lineBytes, lines, want)
		}
	}
}
