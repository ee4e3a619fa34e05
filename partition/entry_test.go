package partition_test

import (
	"testing"

	"pipelinedht/partition"
)

func TestEntryIDsOrderByTermThenSequence(t *testing.T) {
	ascending := []partition.EntryID{{}, {Seq: 1}, {Term: 1}, {Term: 1, Seq: 1}, {Term: 1, Seq: 9}, {Term: 2}, {Term: 2, Seq: 1}}
	for i, a := range ascending {
		for j, b := range ascending {
			want := 0
			if i < j {
				want = -1
			} else if i > j {
				want = 1
			}
			if got := a.Compare(b); got != want {
				t.Errorf("%v.Compare(%v): got %d, want %d", a, b, got, want)
			}
		}
	}
}
