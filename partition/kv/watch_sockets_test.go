package kv_test

import (
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

func TestClosedWatchesReturnTheirSockets(t *testing.T) {
	const want = 4 // two fit into LargeBytes, and two more take half of the sockets
	s, _ := newService(kv.Config{
		Limits: kv.Limits{ValueBytes: 1, LargeBytes: 300 << 10},
		Scale:  kv.Scale{Memory: 8, WaitingSockets: 4},
	})

	for round := range 3 {
		var open []*kv.Watch
		for i := range want {
			w, err := s.Watch(kv.Caller{}, partition.Changefeed{}, false)
			if err != nil {
				t.Fatalf("round %d: watch %d of %d failed: %v", round, i+1, want, err)
			}
			open = append(open, w)
		}
		for _, w := range open {
			w.Close()
		}
	}
}
