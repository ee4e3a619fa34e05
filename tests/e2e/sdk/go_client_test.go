//go:build e2e

package sdk_test

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/tests/harness"
)

func TestGoUpdateOfLargestValueAppliesOnceIfResponseIsLost(t *testing.T) {
	t.Parallel()
	const largest = 16 << 20
	n := harness.Start(t, "peer1", "--partitions", "4")
	_, err := n.Do("PUT", "/db/k", bytes.Repeat([]byte("a"), largest-1), "Content-Type", "text/plain", "DHT-TTL", "1h")
	must(t, err)

	var writes atomic.Int32
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	proxy := harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Expect")
		if r.Method == http.MethodPost && r.URL.Path == "/db/k" && writes.Add(1) == 1 {
			node.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		node.ServeHTTP(w, r)
	}))
	c := client.New(proxy.URL)
	defer c.Close()

	calls := 0
	must(t, c.Update(t.Context(), []string{"k"}, func(values *client.Values) ([]client.Op, error) {
		calls++
		old := values.Get("k")
		return []client.Op{client.OpPut("k", append(old.Bytes, 'b'), client.PutOptions{MediaType: old.MediaType, KeepTTL: true})}, nil
	}))

	got, err := c.Get(t.Context(), "k")
	must(t, err)
	if len(got.Bytes) != largest || !bytes.HasSuffix(got.Bytes, []byte("ab")) || got.MediaType != "text/plain" || got.TTL == 0 {
		t.Errorf("got %d bytes of the type %q with the TTL %v, want %d bytes of text with a TTL", len(got.Bytes), got.MediaType, got.TTL, largest)
	}
	if calls != 1 || writes.Load() != 2 {
		t.Errorf("got %d calls of the function and %d writes, want 1 call, and 1 write with its retry", calls, writes.Load())
	}
}

func TestGoCallsToOnlyAddressOutlastRestart(t *testing.T) {
	t.Parallel()
	n := harness.StartDurable(t, "peer1", "--partitions", "4")
	c := client.New(n.Address())
	defer c.Close()
	add := func() error {
		_, _, err := c.Add(t.Context(), "k", 1, client.AddOptions{})
		return err
	}
	must(t, add())

	var adds atomic.Int64
	ctx, stop := context.WithCancel(t.Context())
	var workers sync.WaitGroup
	for range 4 {
		workers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
				_, err := c.Get(t.Context(), "k")
				if err == nil {
					err = add()
				}
				if err != nil {
					t.Errorf("a call has failed: %v", err)
					return
				}
				adds.Add(1)
			}
		})
	}

	stopped := n.Stop()
	n.Restart()
	n.Kill()
	n.Restart()
	stop()
	workers.Wait()
	must(t, stopped)

	if sum, _, err := c.Add(t.Context(), "k", 0, client.AddOptions{}); sum != adds.Load()+1 || err != nil {
		t.Errorf("got the sum %d, %v, want %d", sum, err, adds.Load()+1)
	}
}

func TestGoErrorsHaveCounterOfRealNode(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	must(t, n.Put("k", "7"))
	c := client.New(n.Address())
	defer c.Close()

	bound := client.AddOptions{Max: new(int64(7))}
	ops := []client.Op{client.OpGet("other"), client.OpAdd("k", 1, bound)}
	_, addErr := c.Increment(t.Context(), "k", 1, bound)
	_, batchErr := c.BatchAll(t.Context(), ops)
	_, atomicErr := c.Atomic(t.Context(), ops)
	for name, err := range map[string]error{"add": addErr, "batch": batchErr, "transaction": atomicErr} {
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Counter != 7 {
			t.Errorf("%s: got %#v, want the Counter 7", name, err)
		}
	}
}
