package merger

import (
	"strings"
	"testing"

	"pipelinedht/partition/kv"
)

func TestSearchFindsFirstReadableKeyAfterCorruptRange(t *testing.T) {
	longest := strings.Repeat("k", kv.MaxKey-1)
	for _, tt := range []struct{ name, start, end string }{
		{"at the first key", "", "users/17"},
		{"with a common prefix", "users/17", "users/23"},
		{"without one", "orders/9", "users/1"},
		{"at a longer key", "a", "a/b/c"},
		{"at a shorter key", "a/b/c", "b"},
		{"at the very next key", "a", "a\x00"},
		{"at the highest bytes", "\xff", "\xff\xff\xff"},
		{"at the longest keys", longest + "a", longest + "b"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			start := []byte(tt.start)

			got := endOfCorruption(start, func(key []byte) bool { return string(key) < tt.start || string(key) >= tt.end })

			if string(got) != tt.end || string(start) != tt.start {
				t.Errorf("got %.40q after %.40q, want %.40q after %.40q", got, start, tt.end, tt.start)
			}
		})
	}
}

func TestSearchForEndOfCorruptionDoesNotSkipReadableRange(t *testing.T) {
	got := endOfCorruption([]byte("orders/17"), func(key []byte) bool { return string(key) >= "orders/23" && string(key) < "users/" })

	if string(got) != "orders/23" {
		t.Errorf("got %.40q", got)
	}
}

// A failing disk may read a sector at one try, and not at the next.
func TestSearchForEndOfCorruptRangeAdvancesDespiteFlakyReads(t *testing.T) {
	for _, start := range []string{"", "users/17", strings.Repeat("k", kv.MaxKey)} {
		for good := range 40 {
			scans := 0

			got := endOfCorruption([]byte(start), func([]byte) bool {
				scans++
				return scans <= good
			})

			if (got == nil) != (good == 0) || (got != nil && string(got) <= start) {
				t.Fatalf("with %d good scans: got %.40q after %.40q", good, got, start)
			}
		}
	}
}
