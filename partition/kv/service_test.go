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
		s, table := newService(kv.Config{})
		s.Drain()
		for name, op := range operations {
			table.calls = 0
			var want error
			if name == "watch" || name == "wait" {
				want = partition.ErrUnavailable
			}
			if err := op.run(call{t.Context(), s, kv.Caller{}, "k", nil}); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", name, err, want)
			}
			if want != nil && table.calls > 0 {
				t.Errorf("%s has reached the table before it was refused", name)
			}
		}
	})
}
