package router

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

func TestInflightCallMovesToNewPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := &scriptedNet{replies: []reply{hang, done}}
		r, stop := startRouter(net, mapWithPrimary(1, 2))
		defer stop()
		time.AfterFunc(100*time.Millisecond, func() { r.Adopt(mapWithPrimary(2, 3), true) })
		start := time.Now()
		_, info, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")})
		if err != nil || info.ServedBy != "peer3" || info.Version != 2 {
			t.Errorf("got %+v, %v", info, err)
		}
		if took := time.Since(start); took > 600*time.Millisecond {
			t.Errorf("took %v", took)
		}
		if len(net.sent) != 2 || net.sent[0].op.ID != net.sent[1].op.ID || net.sent[1].op.Attempt != 2 ||
			net.sent[1].to != 3 || net.sent[1].op.Term != 2 {
			t.Errorf("sent %+v", net.sent)
		}
	})
}
