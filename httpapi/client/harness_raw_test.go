package client_test

import (
	"bufio"
	"bytes"
	"context"
	"math"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/internal/raw"
	"pipelinedht/httpapi/record"
)

const rawValues, rawValueBytes = 20, 8 << 10

var rawGets = slices.Repeat([]record.Operation{{Op: "get", Key: "k"}}, rawValues)

// multiKeyReads has a function for each way to read rawValues values with one call.
var multiKeyReads = map[string]func(context.Context, *client.Client) ([][]byte, error){
	"List": func(ctx context.Context, c *client.Client) (values [][]byte, _ error) {
		for r, err := range c.List(ctx, client.Listing{Values: true}) {
			if err != nil {
				return values, err
			}
			values = append(values, r.Value)
		}
		return values, nil
	},
	"Batch": func(ctx context.Context, c *client.Client) (values [][]byte, _ error) {
		for a, err := range c.Batch(ctx, slices.Values(rawGets)) {
			if err != nil {
				return values, err
			}
			values = append(values, a.Value)
		}
		return values, nil
	},
	"Atomic": func(ctx context.Context, c *client.Client) (values [][]byte, _ error) {
		answers, err := c.Atomic(ctx, rawGets)
		for _, a := range answers {
			values = append(values, a.Value)
		}
		return values, err
	},
}

// rawResponse returns a response with rawValues values that consist of the byte fill.
func rawResponse(fill byte) []byte {
	var item bytes.Buffer
	w := bufio.NewWriter(&item)
	raw.WriteRecord(w, &record.Record{Key: "k", Value: bytes.Repeat([]byte{fill}, rawValueBytes)})
	w.WriteByte('\n')
	w.Flush()
	return bytes.Repeat(item.Bytes(), rawValues)
}

// rawNodeClient returns a client whose node sends body with a wrong Content-Type, as it might behind a proxy.
func rawNodeClient(t *testing.T, body []byte) *client.Client {
	return fakeRingClient(t, 14, func(w http.ResponseWriter, r *http.Request) {
		if accept := r.Header.Get("Accept"); r.URL.Path == "/db" && !strings.Contains(accept, raw.MediaType) {
			t.Errorf("%s %s accepts %q, want raw values", r.Method, r.URL, accept)
		}
		w.Header().Set("Content-Type", "text/plain")
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		w.Write(body)
	})
}

func TestMultiKeyReadsAllocateEachValueOnce(t *testing.T) {
	for name, read := range multiKeyReads {
		c := rawNodeClient(t, rawResponse('a'))
		least := uint64(math.MaxUint64) // of several calls, because a sync.Pool may drop its buffer
		for range 20 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			values, err := read(t.Context(), c)
			runtime.ReadMemStats(&after)
			if err != nil || len(values) != rawValues {
				t.Fatalf("%s: got %d values, %v, want %d", name, len(values), err, rawValues)
			}
			least = min(least, after.TotalAlloc-before.TotalAlloc)
		}

		if limit := uint64(rawValues * rawValueBytes * 3 / 2); least > limit {
			t.Errorf("%s allocated %d bytes, want at most %d", name, least, limit)
		}
	}
}

func TestListingIsUnaffectedByReadsInsideItsLoop(t *testing.T) {
	outer, inner := rawNodeClient(t, rawResponse('a')), rawNodeClient(t, rawResponse('b'))
	for r, err := range outer.List(t.Context(), client.Listing{Values: true}) {
		_, innerErr := multiKeyReads["List"](t.Context(), inner)
		if err != nil || innerErr != nil || bytes.Count(r.Value, []byte("a")) != rawValueBytes {
			t.Fatalf("got %.10q, %v and %v, want the outer listing's value", r.Value, err, innerErr)
		}
	}
}

func TestMultiKeyReadsFailOnTruncatedRawValue(t *testing.T) {
	for name, read := range multiKeyReads {
		simulated(t, func(t *testing.T) {
			values, err := read(t.Context(), rawNodeClient(t, rawResponse('a')[:rawValueBytes]))
			if err == nil || len(values) > 0 {
				t.Errorf("%s: got %d values, %v, want only an error", name, len(values), err)
			}
		})
	}
}

func TestTransactionFailsOnWrongNumberOfResults(t *testing.T) {
	whole := rawResponse('a')
	first, rest := raw.Cut(whole)
	for name, body := range map[string][]byte{"too few": rest, "too many": slices.Concat(whole, first)} {
		simulated(t, func(t *testing.T) {
			if answers, err := rawNodeClient(t, body).Atomic(t.Context(), rawGets); err == nil {
				t.Errorf("%s: got %d results, want an error", name, len(answers))
			}
		})
	}
}
