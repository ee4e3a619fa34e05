package client

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestCancelledWriteMatchesItsCauseButNotAnotherCallsOutcome(t *testing.T) {
	for _, other := range []error{
		&CheckError{err: &Error{Status: http.StatusPreconditionFailed}},
		badArgument("Put", "bad"), wrongClusterError("Put"), ErrCondition, &Error{Err: errClosed},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancelCause(t.Context())
			network := NewPipeNetwork(t)
			c := network.Client(network.Serve(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				cancel(errors.Join(ErrLockLost, &fs.PathError{Err: other}))
				time.Sleep(time.Second)
			})))

			_, err := c.Put(ctx, "k", nil, PutOptions{})
			isRefusal := errors.Is(err, ErrCondition) || errors.As(err, new(*CheckError)) || isPermanent(err)
			if !errors.Is(err, ErrUnknown) || errors.Is(err, ErrNotDone) || isRefusal {
				t.Errorf("cancelled by %q: got %q, want only an unknown outcome", other, err)
			}
			if !errors.Is(err, ErrLockLost) || !errors.As(err, new(*fs.PathError)) {
				t.Errorf("%q does not match the application's causes", err)
			}
		})
	}
}

func TestUnknownOutcomeOmitsTheNodesRetryAdvice(t *testing.T) {
	for detail, status := range map[string]int{
		"the reason; read before you try again":                            http.StatusGatewayTimeout,
		"the reason; send the request again with the same Idempotency-Key": http.StatusGatewayTimeout,
		"the reason: send it again with the same idempotency key":          http.StatusServiceUnavailable,
		"the reason; try again":                                            http.StatusServiceUnavailable,
	} {
		add := call{method: http.MethodPost, idempotencyKey: "random"}
		resp := &http.Response{StatusCode: status, Header: http.Header{servedByHeader: {"a"}}, Body: io.NopCloser(strings.NewReader(detail))}
		err := add.responseError(resp, "node:9876")
		if !errors.Is(err, ErrUnknown) || !strings.Contains(err.Error(), "the reason") || strings.Contains(err.Error(), "again") {
			t.Errorf("got %q, want an unknown outcome with its reason and no advice", err)
		}
	}
}

// Only the first batch has an unknown outcome. The restore's last error is about another request, which had no effect.
func TestFailedRestoreReportsEarlierUnknownWrites(t *testing.T) {
	for _, opts := range []Restoring{{}, {Parallel: true}, {DryRun: true}} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeCluster{valueBytes: 1}
			backup := mustBackUp(t, f.start(t), func() {})

			var batches atomic.Int32
			network := NewPipeNetwork(t)
			c := network.Client(network.Serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.Method != http.MethodPost:
					f.ServeHTTP(w, r)
				case batches.Add(1) == 1:
					w.WriteHeader(http.StatusGatewayTimeout)
				default:
					w.WriteHeader(http.StatusUnauthorized)
				}
			})))

			var err error
			for _, err = range c.Restore(t.Context(), backup, opts) {
			}
			if err == nil || errors.Is(err, ErrNotDone) != opts.DryRun {
				t.Errorf("with %+v: got %v, want ErrNotDone only in a dry run", opts, err)
			}
		})
	}
}

// net/http returns the cause from the body's Read, where io.EOF would look like the end of the response.
func TestListingCancelledWithEOFDoesNotLookComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := NewPipeNetwork(t)
		c := network.Client(network.Serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", ndjson)
			io.WriteString(w, `{"key":"a"}`+"\n")
			http.NewResponseController(w).Flush()
			time.Sleep(time.Minute)
		})))

		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, io.EOF)
		defer cancel()
		var err error
		for _, err = range c.List(ctx, Listing{}) {
		}
		if err == nil {
			t.Error("the truncated listing ended without an error")
		}
	})
}
