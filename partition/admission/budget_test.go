package admission_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition/admission"
)

// request is a Conn with one request, which holds units of a Budget until it is shed or ended.
type request struct {
	admission.Client
	ctx             context.Context
	isBlocked, shed atomic.Bool
	end             context.CancelFunc
}

func (r *request) WaitsForClient() bool { return r.isBlocked.Load() }

func (r *request) BytesMoved() int64 { return 0 }

func (r *request) Interrupt() {
	r.shed.Store(true)
	r.end()
}

func hold(t *testing.T, b *admission.Budget, units int) *request {
	t.Helper()
	r := new(request)
	r.ctx, r.end = context.WithCancel(context.WithValue(t.Context(), admission.ConnKey{}, r))
	h, err := b.Admit(r.ctx, units)
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(r.ctx, h.Release)
	return r
}

// waits are the two ways in which a request comes to count as waiting.
var waits = map[string]func(*request){
	"for the cluster": func(r *request) { admission.BeginWait(r.ctx, r.Interrupt) },
	"for its client":  func(r *request) { r.isBlocked.Store(true) },
}

func expectShed(t *testing.T, requests []*request, want ...int) {
	t.Helper()
	synctest.Wait()
	var got []int
	for i, r := range requests {
		if r.shed.Load() {
			got = append(got, i)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the requests %v were shed, want %v", got, want)
	}
}

func TestExhaustedBudgetShedsNewestWaitersUntilHalfIsFree(t *testing.T) {
	for name, wait := range waits {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := admission.NewBudget(8)
				var waiters []*request
				for range 4 {
					waiters = append(waiters, hold(t, b, 2))
					wait(waiters[len(waiters)-1])
				}
				time.Sleep(time.Minute)
				expectShed(t, waiters)
				hold(t, b, 1)
				expectShed(t, waiters, 2, 3)
			})
		})
	}
}

func TestOldestWaiterAndWorkingRequestsAreNeverShed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := admission.NewBudget(8)
		requests := []*request{hold(t, b, 1), hold(t, b, 5), hold(t, b, 1), hold(t, b, 1)}
		admission.BeginWait(requests[1].ctx, requests[1].Interrupt)
		admission.BeginWait(requests[2].ctx, requests[2].Interrupt)() // its wait is over
		go func() {                                                   // a client that pauses often, but never for a second
			for range 4 {
				requests[3].isBlocked.Store(true)
				time.Sleep(430 * time.Millisecond)
				requests[3].isBlocked.Store(false)
				time.Sleep(110 * time.Millisecond)
			}
		}()
		if _, err := b.Admit(t.Context(), 1); !errors.Is(err, admission.ErrBusy) {
			t.Errorf("got %v, want ErrBusy", err)
		}
		time.Sleep(time.Second)
		expectShed(t, requests)
	})
}

func TestBudgetDoesNotShedWhileQueueAdvances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := admission.NewBudget(4)
		waiters := []*request{hold(t, b, 1), hold(t, b, 1), hold(t, b, 1)}
		for _, r := range waiters {
			admission.BeginWait(r.ctx, r.Interrupt)
		}
		for range 10 {
			time.AfterFunc(300*time.Millisecond, hold(t, b, 1).end)
		}
		expectShed(t, waiters)
	})
}

func TestRequestThatBlocksIsShedIfOthersAreStarvedOfBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := admission.NewBudget(2)
		first, second := hold(t, b, 1), hold(t, b, 1)
		admission.BeginWait(first.ctx, first.Interrupt)
		go b.Acquire(t.Context(), 1)
		time.Sleep(time.Second + time.Millisecond)
		ctx, end := admission.Waiting(second.ctx)
		defer end()
		if cause := context.Cause(ctx); cause != admission.ErrShed {
			t.Errorf("got %v, want ErrShed", cause)
		}
	})
}

func TestQueueStaysFIFOWhenRequestsAreCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := admission.NewBudget(4)
		first := hold(t, b, 3)
		go b.Admit(t.Context(), 4)
		time.Sleep(time.Second)
		if b.TryAcquire(t.Context(), 1) != nil {
			t.Fatal("a small request has overtaken the queue")
		}
		hold(t, b, 1).end() // admitted when the large one times out
		first.end()
		synctest.Wait()
		if b.TryAcquire(t.Context(), 4) == nil {
			t.Error("units were lost")
		}
	})
}
