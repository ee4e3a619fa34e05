package client

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallWithLongDeadlineCompletesDuringSpike(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cpu := make(chan struct{}, 1)
		c := clientOfSlowNode(t, func(*http.Request) {
			cpu <- struct{}{}
			time.Sleep(20 * time.Millisecond)
			<-cpu
		})
		reduceLimit(c)
		go offerGets(c, 5*time.Millisecond, 7*time.Second, time.Second)
		time.Sleep(3 * time.Second)

		for range 5 {
			time.Sleep(7 * time.Millisecond)
			go func() {
				if err := getWithin(c, "patient", 3*time.Second); err != nil {
					t.Error(err)
				}
			}()
		}
		time.Sleep(time.Minute)
	})
}

// In a FIFO queue, each call would start to read the partition map just before its deadline.
func TestFeatureLevelIsReadAfterStallDespiteBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stallEnd := time.Now().Add(time.Second)
		var readsAfterStall atomic.Int32
		network := NewPipeNetwork(t)
		c := network.Client(network.Serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if time.Now().After(stallEnd) {
				readsAfterStall.Add(1)
			}
			time.Sleep(max(time.Until(stallEnd), 50*time.Millisecond))
			io.WriteString(w, `{"cluster":"c","level":12}`)
		})))

		for range 200 {
			ctx, cancel := context.WithTimeout(t.Context(), 250*time.Millisecond)
			defer cancel()
			go c.session().level(ctx)
			time.Sleep(10 * time.Millisecond)
		}

		if got := readsAfterStall.Load(); got > 1 || c.session().knownLevel() == nil {
			t.Errorf("the map was requested %d times after the stall, want the level from at most one request", got)
		}
	})
}
