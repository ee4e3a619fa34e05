package router

import (
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

func TestReadRetriesUntilSuccess(t *testing.T) {
	found := replyWith(&rpc.Read{Result: partition.Result{Found: true, Record: partition.Record{Timestamp: 5, Value: []byte("v")}}}, nil)
	for _, c := range []struct {
		name     string
		maxBytes int
		replies  []reply
		lanes    []partition.Lane
	}{
		{"at once", 1 << 10, []reply{found}, []partition.Lane{partition.Small}},
		{"after errors of all kinds", 1 << 10, []reply{lost, notSent, unavailable, garbage, found}, []partition.Lane{0: 1, 1, 1, 1, 1}},
		{"when it may be large", 256 << 10, []reply{found}, []partition.Lane{partition.Bulk}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := &scriptedNet{replies: c.replies}
				r, stop := startRouter(net, mapWithPrimary(1, 2))
				defer stop()

				res, err := r.Get(t.Context(), []byte("k"), c.maxBytes)
				if err != nil || !res.Found || string(res.Record.Value) != "v" || res.ServedBy != "peer2" || res.Version != 1 {
					t.Errorf("got %+v, %v", res, err)
				}
				for i, s := range net.sent {
					if i >= len(c.lanes) || s.lane != c.lanes[i] || s.key != "k" {
						t.Errorf("sent %+v, want lanes %v", net.sent, c.lanes)
						break
					}
				}
			})
		})
	}
}
