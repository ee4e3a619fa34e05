package kv_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

func TestDrainEndsOnlyWatchesAndLongPolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newService(kv.Config{})
		s.Drain()
		for name, op := range operations {
			var want error
			if name == "watch" || name == "wait" {
				want = partition.ErrUnavailable
			}
			if err := op.run(call{t.Context(), s, kv.Caller{}, "k", nil}); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", name, err, want)
			}
		}
	})
}
