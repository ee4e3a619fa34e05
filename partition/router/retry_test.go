package router

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

func TestCancellationGivesUnknownOutcomeForWritesButNotReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, stop := startRouter(&scriptedNet{replies: []reply{hang}}, mapWithPrimary(1, 2))
		defer stop()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, _, err := r.Write(ctx, partition.Op{Kind: partition.OpPut, Key: []byte("k")})
		wantOnly(t, err, partition.ErrUnknown)
		_, err = r.Get(ctx, []byte("k"), 1<<10)
		wantOnly(t, err, partition.ErrUnavailable)
	})
}

func TestRequestsWaitUntilMapShowsNodeUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := &scriptedNet{replies: []reply{done}}
		r, stop := startRouter(net, nil)
		defer stop()
		_, _, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")})
		wantOnly(t, err, partition.ErrUnavailable)
		if len(net.sent) > 0 {
			t.Errorf("sent %+v", net.sent)
		}
		time.AfterFunc(time.Second, func() { r.Adopt(mapWithPrimary(2, 2), true) })
		if _, _, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")}); err != nil {
			t.Errorf("once up: %v", err)
		}
	})
}
