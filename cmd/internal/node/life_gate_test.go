package node

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
)

func TestGateHoldsRequestsUntilOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, mbr := newGate(), new(member.Member)
		entered := make(chan *member.Member, 1)
		go func() {
			in, _ := g.enter(t.Context())
			entered <- in
		}()
		synctest.Wait()
		if len(entered) > 0 || g.verdict().err == nil {
			t.Fatal("a request passed the closed gate, or it does not say why it is closed")
		}
		g.apply(placed, nil)
		g.open(mbr)
		if in := <-entered; in != mbr || g.verdict().err != nil {
			t.Errorf("the open gate leads to %p, want %p, and gives the reason %q", in, mbr, g.verdict().err)
		}
	})
}

func TestGateTimesOutWithReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := newGate().enter(ctx)
		errIs(t, err, partition.ErrUnavailable)
		if !strings.Contains(err.Error(), errStarting.Text) {
			t.Errorf("error %q does not give the reason", err)
		}
	})
}

func TestGateFailsWaitingAndNewRequestsOnceSetToReject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate()
		waiting := make(chan error, 1)
		go func() {
			_, err := g.enter(t.Context())
			waiting <- err
		}()
		synctest.Wait()
		g.apply(removed, errors.New("removed"))
		errIs(t, <-waiting, partition.ErrUnavailable)
		_, err := g.enter(t.Context())
		errIs(t, err, partition.ErrUnavailable)
	})
}

//test:race
func TestClosingGateWaitsForRunningRequestsUntilTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate()
		g.apply(placed, nil)
		g.open(new(member.Member))
		g.enter(t.Context())
		g.enter(t.Context())
		held := make(chan struct{})
		go func() {
			g.hold(t.Context(), joinBegan, errors.New("changing"))
			close(held)
		}()
		for range 2 {
			synctest.Wait()
			select {
			case <-held:
				t.Fatal("nobody is waited for")
			default:
			}
			g.leave()
		}
		<-held

		g.open(new(member.Member))
		g.enter(t.Context()) // this request never leaves
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		g.hold(ctx, joinBegan, errors.New("changing"))
		if g.verdict().requests != hold {
			t.Error("the gate is open after it gave up on who is inside")
		}
	})
}
