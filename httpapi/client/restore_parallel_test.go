package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/record"
)

func TestRestoreWorkerBatchesRecordsInBoundedMemory(t *testing.T) {
	const keys, valueBytes = 300, 16 << 10
	for primaries, maxRequests := range map[int]int{1: 19, 3: 24, 16: 90} {
		segments := make(chan *spool, keys)
		for i := range keys {
			segment := &spool{budget: newSpoolBudget("")}
			segment.add([]byte(`{"event":"snapshot","partition":0,"time":"2026-01-01T00:00:00Z"}` + "\n"))
			segment.add(fmt.Appendf(nil, `{"key":"%d","value":"%s"}`+"\n", i, strings.Repeat("v", valueBytes)))
			segments <- segment
		}
		close(segments)

		table := &layout{primaries: make([]atomic.Pointer[member], primaries)}
		r := restoreWorker{plan: &streamPlan{layout: table}, results: make(chan []record.Answer, keys), streams: make(map[*member]*restoreStream)}
		for p := range primaries {
			primary := new(member)
			table.primaries[p].Store(primary)
			r.streams[primary] = new(restoreStream)
		}

		sent := 0
		r.restoreBatch = func(_ context.Context, _ *retrier, records []savedRecord) ([]record.Answer, error) {
			held := keys - len(segments) - sent
			if held*valueBytes > maxPendingBytes || len(records)*valueBytes > restoreBatchBytes {
				t.Errorf("%d primaries: %d records are held, and %d sent at once", primaries, held, len(records))
			}
			sent += len(records)
			return nil, nil
		}

		err := r.run(t.Context(), segments)

		if err != nil || sent != keys || len(r.results) > maxRequests {
			t.Errorf("%d primaries: got %v after %d records in %d requests", primaries, err, sent, len(r.results))
		}
		for _, stream := range r.streams {
			if cap(stream.pending) > 0 {
				t.Fatalf("%d primaries: an idle stream has room for %d records, want none", primaries, cap(stream.pending))
			}
		}
	}
}

func TestRejectedWorkerDoesNotHideAnotherWorkersUnknownWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{valueBytes: minSegment / 12} // two segments, for two workers
		backup := mustBackUp(t, f.start(t), func() {})

		var batches atomic.Int32
		network := NewPipeNetwork(t)
		c := network.Client(network.Serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodPost {
				f.ServeHTTP(w, r)
				return
			}
			io.Copy(io.Discard, r.Body)
			if batches.Add(1) == 1 {
				time.Sleep(time.Minute)
			}
			w.WriteHeader(http.StatusUnauthorized)
		})))

		var err error
		for _, err = range c.Restore(t.Context(), backup, Restoring{Parallel: true}) {
		}
		if statusOf(err) != http.StatusUnauthorized || !errors.Is(err, ErrUnknown) {
			t.Errorf("got %v, want the 401 with an unknown outcome", err)
		}
	})
}
