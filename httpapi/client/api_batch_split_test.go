package client

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/record"
)

// splitCluster has fake nodes with one partition each, and a Client that is about to split its next batch.
type splitCluster struct {
	t      *testing.T
	client *Client
	keys   []string // one key of each node, and then a second key of the first node

	requests atomic.Int32
	hook     atomic.Pointer[func(r *http.Request, gets int)] // runs before the response to a batch
	hangsAt  atomic.Int32                                    // a response hangs after this many results; 0 means never
}

func withSplitCluster(t *testing.T, size int, test func(t *testing.T, s *splitCluster)) {
	synctest.Test(t, func(t *testing.T) {
		s := &splitCluster{t: t}
		network := NewPipeNetwork(t)
		l := &layout{cluster: "c", primaries: make([]atomic.Pointer[member], size)}
		for p := range size {
			m := &member{Address: network.Serve(s)}
			m.usable.Store(true)
			l.primaries[p].Store(m)
		}
		for i := 0; len(s.keys) <= size; i++ {
			if key := fmt.Sprint(i); l.primaryOf(key) == l.primaries[len(s.keys)%size].Load() {
				s.keys = append(s.keys, key)
			}
		}

		s.client = network.Client("node0:1", "node1:1")
		s.client.cluster.layout.Store(l)
		for p := range size {
			s.node(p).roundTrip.observe(time.Millisecond)
		}
		for range minSplitStreak {
			s.expectRequests(1, s.keys...)
		}
		test(t, s)
	})
}

func (s *splitCluster) node(i int) *node {
	return s.client.session().nodeAt(fmt.Sprintf("node%d:1", i))
}

func (s *splitCluster) onBatch(hook func(r *http.Request, gets int)) { s.hook.Store(&hook) }

func splitValue(key string) string {
	if key == "large" {
		return strings.Repeat("v", largeBody)
	}
	return "value of " + key
}

func (s *splitCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(clusterHeader, "c")
	if r.URL.Path != "/db" {
		time.Sleep(time.Millisecond)
		return
	}

	body, _ := io.ReadAll(r.Body)
	lines := slices.Collect(bytes.Lines(body))
	s.requests.Add(1)
	time.Sleep(time.Millisecond)
	if hook := s.hook.Load(); hook != nil {
		(*hook)(r, len(lines))
	}
	for i, line := range lines {
		if i > 0 && i == int(s.hangsAt.Load()) {
			http.NewResponseController(w).Flush()
			<-r.Context().Done()
			return
		}
		if o, _ := record.ParseOperation(line); o.Key == "forbidden" {
			fmt.Fprintf(w, `{"status":403,"line":%d}`+"\n", i+1)
		} else {
			fmt.Fprintf(w, `{"status":200,"value":%q}`+"\n", splitValue(o.Key))
		}
	}
}

// read reads keys in one batch, which must finish before a probe could detect a frozen node, and checks the results.
func (s *splitCluster) read(keys ...string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), probeAfter/2)
	defer cancel()

	i := 0
	for a, err := range s.client.Batch(ctx, slices.Values(operationsOn("get", keys...))) {
		if err != nil || a.Key != keys[i] || (string(a.Value) != splitValue(a.Key) && a.Line != i+1) {
			s.t.Errorf("result %d of %q: got the key %q, line %d and %v", i, keys, a.Key, a.Line, err)
		}
		i++
	}
	if i != len(keys) {
		s.t.Errorf("got %d results, want %d", i, len(keys))
	}
}

func (s *splitCluster) expectRequests(want int, keys ...string) {
	s.t.Helper()
	s.requests.Store(0)
	s.read(keys...)
	if got := int(s.requests.Load()); got != want {
		s.t.Errorf("a batch of %q took %d requests, want %d", keys, got, want)
	}
}

func TestBatchIsSplitIntoFewPartsOnly(t *testing.T) {
	withSplitCluster(t, maxSplitParts+1, func(t *testing.T, s *splitCluster) {
		s.expectRequests(1, s.keys...)
		s.expectRequests(maxSplitParts, slices.Delete(s.keys, 1, 2)...)
	})
}

func TestUnsuitableBatchIsNotSplit(t *testing.T) {
	for name, arrange := range map[string]func(*splitCluster){
		"other batches":   func(s *splitCluster) { s.client.cluster.batches.inFlight.Add(maxIdleCalls) },
		"other calls":     func(s *splitCluster) { s.node(2).hotKeys.add([]string{"k"}, maxIdleCalls+1) },
		"distant primary": func(s *splitCluster) { s.node(2).roundTrip.nanos.Store(int64(farRoundTrip)) },
		"failed primary":  func(s *splitCluster) { s.node(2).avoid() },
		"repeated key":    func(s *splitCluster) { s.keys = append(s.keys, s.keys[0]) },
		"DisableMerging":  func(s *splitCluster) { s.client.DisableMerging = true },
	} {
		t.Run(name, func(t *testing.T) {
			withSplitCluster(t, 3, func(t *testing.T, s *splitCluster) {
				arrange(s)
				s.expectRequests(1, s.keys...)
			})
		})
	}
}

func TestBatchOfWritesIsNotSplit(t *testing.T) {
	withSplitCluster(t, 3, func(t *testing.T, s *splitCluster) {
		s.requests.Store(0)
		for _, err := range s.client.Batch(t.Context(), slices.Values(operationsOn("delete", s.keys...))) {
			if got := s.requests.Load(); err != nil || got != 1 {
				t.Errorf("got %d requests and %v, want 1", got, err)
			}
		}
	})
}

func TestSplittingStopsWhileBatchesFailOrAreLargeOrSlow(t *testing.T) {
	for _, key := range []string{"forbidden", "large", "slow"} {
		withSplitCluster(t, 3, func(t *testing.T, s *splitCluster) {
			if key == "slow" { // only the parts can meet the deadline, so the hedge must not cancel them
				s.onBatch(func(*http.Request, int) { time.Sleep(probeAfter/2 - splitHedgeDelay/2) })
			}

			s.expectRequests(3+1, append(s.keys, key)...)
			for range minSplitStreak + 1 {
				s.expectRequests(1, append(s.keys, key)...)
			}
		})
	}
}

func TestSplitBatchGetsPastFrozenNode(t *testing.T) {
	for _, frozen := range []string{"node0:1", "node2:1"} { // the first is also the current node
		withSplitCluster(t, 3, func(t *testing.T, s *splitCluster) {
			s.onBatch(func(r *http.Request, _ int) {
				if r.Host == frozen {
					<-r.Context().Done()
				}
			})

			s.expectRequests(3+1, s.keys...)
		})
	}
}

func TestSplittingPausesAfterBrokenPart(t *testing.T) {
	withSplitCluster(t, 3, func(t *testing.T, s *splitCluster) {
		s.onBatch(func(_ *http.Request, gets int) {
			if gets == 1 {
				panic(http.ErrAbortHandler)
			}
		})

		s.expectRequests(3+1, s.keys...)
		s.hook.Store(nil)
		for range minSplitStreak {
			s.expectRequests(1, s.keys...)
		}
		s.expectRequests(3, s.keys...)
	})
}

// The parts finish while the caller is still handling the whole batch's first result.
func TestHedgedSplitBatchYieldsEachResultOnce(t *testing.T) {
	for _, wanted := range []int{1, 4} {
		withSplitCluster(t, 3, func(t *testing.T, s *splitCluster) {
			s.onBatch(func(_ *http.Request, gets int) {
				if gets == 1 {
					time.Sleep(2 * splitHedgeDelay)
				}
			})

			var got []string
			for a := range s.client.Batch(t.Context(), slices.Values(operationsOn("get", s.keys...))) {
				time.Sleep(2 * splitHedgeDelay)
				if got = append(got, a.Key); wanted == 1 {
					break
				}
			}

			if !slices.Equal(got, s.keys[:wanted]) {
				t.Errorf("got the keys %q, want %q", got, s.keys[:wanted])
			}
		})
	}
}

func TestSplitBatchYieldsOnlyMissingResultsAfterPartlyDeliveredFallback(t *testing.T) {
	withSplitCluster(t, 3, func(t *testing.T, s *splitCluster) {
		s.hangsAt.Store(3) // only the whole batch has more results
		s.onBatch(func(_ *http.Request, gets int) {
			if gets == 1 {
				time.Sleep(2 * splitHedgeDelay)
			}
		})

		s.expectRequests(3+1, s.keys...)
	})
}
