package chaos

import (
	"testing"

	"pipelinedht/tests/harness"
)

func TestLostAndDoubledWritesOfHotKeysAreCaught(t *testing.T) {
	h, key := newHot(), skewedKey(0)
	h.noteAdd(0, "2", harness.Done)
	h.noteAdd(0, "1", harness.Done)
	h.noteAdd(2, "", harness.Unknown)
	h.noteAdd(2, "", harness.Failed)
	h.noteWrite(key, "overwritten", harness.Done)
	h.noteWrite(key, "late", harness.Unknown)
	h.noteWrite(key, "last", harness.Done)
	h.noteWrite(key, "refused", harness.Failed)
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
	h.noteAdd(0, "2", harness.Done) // given twice
	h.noteAdd(4, "3", harness.Done) // below an earlier sum
	if len(h.wrong) != 2 {
		t.Errorf("wrong sums: got %q, want the last two", h.wrong)
	}
}
