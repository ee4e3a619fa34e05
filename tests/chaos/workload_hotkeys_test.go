package chaos

import (
	"testing"

	"pipelinedht/tests/harness"
)

func TestHotKeyCheckerDetectsLostAndDuplicateWrites(t *testing.T) {
	h, key := newHotKeys(), skewedKey(0)
	h.recordAdd(0, "2", harness.Done)
	h.recordAdd(0, "1", harness.Done)
	h.recordAdd(2, "", harness.Unknown)
	h.recordAdd(2, "", harness.Failed)
	h.recordWrite(key, "overwritten", harness.Done)
	h.recordWrite(key, "late", harness.Unknown)
	h.recordWrite(key, "last", harness.Done)
	h.recordWrite(key, "refused", harness.Failed)
	for _, c := range []struct {
		key, value string
		possible   bool
	}{
		{hotCounter, "1", false}, {hotCounter, "2", true}, {hotCounter, "3", true}, {hotCounter, "4", false},
		{key, "last", true}, {key, "late", true}, {key, "overwritten", false}, {key, "refused", false}, {key, "", false},
	} {
		if err := h.check(c.key, c.value); (err == nil) != c.possible {
			t.Errorf("%s is %q: got %v, want possible: %t", c.key, c.value, err, c.possible)
		}
	}
	h.recordAdd(0, "2", harness.Done) // a duplicate sum
	h.recordAdd(4, "3", harness.Done) // below an earlier sum
	if len(h.badSums) != 2 {
		t.Errorf("wrong sums: got %q, want the last two", h.badSums)
	}
}
