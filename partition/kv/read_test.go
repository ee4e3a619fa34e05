package kv_test

import (
	"slices"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

func TestLargeValueIsFetchedOnlyIfCallerWantsThatVersion(t *testing.T) {
	for wanted, want := range map[bool][]int{true: {kv.SmallValue, large}, false: {kv.SmallValue}} {
		s, table := newService(kv.Config{})
		table.value = make([]byte, large)
		k, _ := s.Key(kv.Caller{}, "k", kv.ReadKeys)
		v, err := k.Get(t.Context(), func(partition.Timestamp) bool { return wanted })
		if err != nil || !slices.Equal(table.reads, want) || (v.Record.LeftOut == 0) != wanted {
			t.Errorf("wanted %v: got reads of %v, %d bytes left out, %v; want reads of %v", wanted, table.reads, v.Record.LeftOut, err, want)
		}
		v.Close()
	}
}
