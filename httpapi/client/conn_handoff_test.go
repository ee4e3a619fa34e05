package client

import (
	"context"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestCancellationDoesNotFailNextCallOnSameConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var arrivals atomic.Int32
		c := clientOfSlowNode(t, func(r *http.Request) {
			if r.URL.Path == "/db/next" {
				arrivals.Add(1)
				time.Sleep(time.Second)
			}
		})
		delayDelivery := &httptrace.ClientTrace{PutIdleConn: func(error) { time.Sleep(time.Second) }}
		ctx, cancel := context.WithCancel(httptrace.WithClientTrace(t.Context(), delayDelivery))
		go c.Put(ctx, "cancelled", nil, PutOptions{})
		synctest.Wait()

		time.AfterFunc(time.Millisecond, cancel)
		_, err := c.Put(t.Context(), "next", nil, PutOptions{})

		if err != nil || arrivals.Load() != 1 {
			t.Errorf("got %v, and the write has arrived %d times", err, arrivals.Load())
		}
	})
}

func TestCancellationDoesNotFailPreviousCallOnSameConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientOfSlowNode(t, func(*http.Request) {})
		delayDelivery := &httptrace.ClientTrace{PutIdleConn: func(error) {
			go getWithin(c, "cancelled", time.Millisecond)
			time.Sleep(time.Second)
		}}

		_, err := c.Put(httptrace.WithClientTrace(t.Context(), delayDelivery), "previous", nil, PutOptions{})

		if err != nil {
			t.Error(err)
		}
	})
}
