package replica

import (
	"reflect"
	"slices"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/tests/golden"
)

// The values are filled by reflection, so the test fails if Entry or Record gains a field that is not encoded.
func TestMessagesKeepEveryRecordField(t *testing.T) {
	state := golden.Filled[partition.KeyState]()
	state.LeftOut = 0 // a transfer has whole values
	for _, want := range []Message{
		&AppendBatch{Appends: []Append{{Partition: 1, Term: 2, Entries: []partition.Entry{golden.Filled[partition.Entry]()}}}},
		&Chunk{Partition: 1, Term: 2, Transfer: 3, Index: 4, Values: []partition.KeyState{state}},
	} {
		got, err := DecodeMessage(slices.Concat(EncodeMessage(want)...))
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
}
