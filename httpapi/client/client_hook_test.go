package client_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
)

// recordCalls gives c a hook that sends each call's number as traceparent. The result lists the calls that have ended.
func recordCalls(t *testing.T, c *client.Client) (ended func() string) {
	var mu sync.Mutex
	var begun int
	var calls []string
	c.Hook = func(_ context.Context, call *client.Call) func() {
		mu.Lock()
		defer mu.Unlock()
		begun++
		call.Header.Set("traceparent", fmt.Sprint(begun))
		return func() {
			mu.Lock()
			defer mu.Unlock()
			calls = append(calls, strings.TrimSpace(fmt.Sprintf("%s(%s|%s) %s %s", call.Operation, call.Key, call.Prefix, call.Outcome, call.Code)))
		}
	}

	return func() string {
		mu.Lock()
		defer mu.Unlock()
		if begun != len(calls) {
			t.Errorf("%d calls have begun, but %d have ended", begun, len(calls))
		}
		return strings.Join(calls, ", ")
	}
}

// traceRequests returns a node that passes requests for keys to h. The result lists their traceparent headers. The test fails
// if any other request has one.
func traceRequests(t *testing.T, h http.HandlerFunc) (c *client.Client, parents func() []string) {
	var mu sync.Mutex
	var seen []string
	node := new(machine)
	node.set(behavior{keys: h})
	c = fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		if parent := strings.Join(r.Header.Values("Traceparent"), ","); strings.HasPrefix(r.URL.Path, "/db") {
			seen = append(seen, parent)
		} else if parent != "" {
			t.Errorf("the probe %s has the traceparent %s", r.URL.Path, parent)
		}
		mu.Unlock()
		node.ServeHTTP(w, r)
	})

	return c, func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(seen)
	}
}

func TestHookSeesEachOperationAndItsRequestsCarryItsHeader(t *testing.T) {
	serve := func(w http.ResponseWriter, r *http.Request) {
		switch query := r.URL.Query(); {
		case query.Has("count"):
			fmt.Fprintln(w, 1)
		case query.Has("cursor"):
			fmt.Fprintf(w, `{"deleted":1,"cursor":%q}`, map[string]string{"": "last"}[query.Get("cursor")])
		case query.Has("limit") && !query.Has("after"):
			w.Header().Set("Link", `</db?after=k>; rel="next"`)
			fallthrough
		default:
			serveKeys(w, r)
		}
	}
	put := []client.Op{client.OpPut("k", nil, client.PutOptions{})}

	for _, test := range []struct {
		call    clientCall
		want    string
		parents []string
	}{
		{callGet, "get(k|) ok", []string{"1"}},
		{callPut, "put(k|) ok", []string{"1"}},
		{callAdd, "add(k|) ok", []string{"1"}},
		{callRenew, "renew(k|) ok", []string{"1"}},
		{callWait, "wait(k|) ok", []string{"1"}},
		{callGets, "batch(|) ok", []string{"1"}},
		{func(ctx context.Context, c *client.Client) error {
			return errorOf(c.Delete(ctx, "k", client.Condition{}))
		}, "delete(k|) ok", []string{"1"}},
		{func(ctx context.Context, c *client.Client) error {
			return errorOf(c.LockHolder(ctx, "k"))
		}, "get(k|) ok", []string{"1"}},
		{func(ctx context.Context, c *client.Client) error {
			return errorOf(c.Count(ctx, "p"))
		}, "count(|p) ok", []string{"1"}},
		{func(ctx context.Context, c *client.Client) error {
			return errorOf(c.DeletePrefix(ctx, "p", nil))
		}, "delete_prefix(|p) ok", []string{"1", "1"}},
		{func(ctx context.Context, c *client.Client) error {
			return errorOf(c.BatchAll(ctx, put))
		}, "batch(|) ok", []string{"1"}},
		{func(ctx context.Context, c *client.Client) error {
			return errorOf(c.Atomic(ctx, put))
		}, "atomic(|) ok", []string{"1"}},
		{func(ctx context.Context, c *client.Client) error {
			return c.Update(ctx, []string{"k"}, func(*client.Values) ([]client.Op, error) { return put, nil })
		}, "batch(|) ok, put(k|) ok", []string{"1", "2"}},
		{func(ctx context.Context, c *client.Client) (err error) {
			for _, err = range c.List(ctx, client.Listing{Prefix: "p"}) {
			}
			return err
		}, "list(|p) ok, list(|p) ok", []string{"1", "2"}},
		{func(ctx context.Context, c *client.Client) error {
			cache, err := c.Cache(ctx, "p", client.CacheOptions{})
			if err == nil {
				defer cache.Close()
				time.Sleep(time.Minute) // the node falls silent, so the watch reconnects
			}
			return err
		}, "watch(|p) ok", []string{"1", ""}},
		{func(ctx context.Context, c *client.Client) error {
			lock, err := c.Lock(ctx, "k", 30*time.Second)
			if err != nil {
				return err
			}
			time.Sleep(15 * time.Second) // one renewal
			return lock.Unlock(ctx)
		}, "put(k|) ok, delete(k|) ok", []string{"1", "", "2"}},
	} {
		simulated(t, func(t *testing.T) {
			c, parents := traceRequests(t, serve)
			c.Waits = func(error) {}
			ended := recordCalls(t, c)

			mustSucceed(t, test.call(t.Context(), c))
			if got := ended(); got != test.want || !slices.Equal(parents(), test.parents) {
				t.Errorf("got %s with the headers %q, want %s with %q", got, parents(), test.want, test.parents)
			}
		})
	}
}

func TestHookRunsOnceAcrossRetriesAndHedges(t *testing.T) {
	simulated(t, func(t *testing.T) {
		hang := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
		c, parents := traceRequests(t, inTurn(unavailable(errcode.Unavailable), hang, serveKeys).keys)
		ended := recordCalls(t, c)

		mustSucceed(t, callAdd(t.Context(), c))
		if got, want := ended(), "add(k|) ok"; got != want || !slices.Equal(parents(), []string{"1", "1", "1"}) {
			t.Errorf("got %s with the headers %q, want %s with one header in three attempts", got, parents(), want)
		}
	})
}

func TestHookLearnsOutcomeAndCode(t *testing.T) {
	reject := func(status int, code string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(errcode.Header, code)
			w.WriteHeader(status)
		}
	}
	watch := func(ctx context.Context, c *client.Client) error { return firstError(c.Watch(ctx, client.Watching{})) }

	for want, test := range map[string]struct {
		call    clientCall
		respond http.HandlerFunc
	}{
		"put(k|) condition_failed condition_failed": {callPut, reject(http.StatusPreconditionFailed, errcode.ConditionFailed)},
		"put(k|) not_done no_space":                 {callPut, unavailable(errcode.NoSpace)},
		"put(k|) unknown outcome_unknown":           {callPut, reject(http.StatusGatewayTimeout, errcode.OutcomeUnknown)},
		"batch(|) not_done forbidden":               {callGets, reject(http.StatusForbidden, errcode.Forbidden)},
		"watch(|) not_done forbidden":               {watch, reject(http.StatusForbidden, errcode.Forbidden)},
	} {
		simulated(t, func(t *testing.T) {
			c, _ := traceRequests(t, test.respond)
			ended := recordCalls(t, c)

			err := test.call(t.Context(), c)
			if got := ended(); got != want {
				t.Errorf("got %s for the error %v, want %s", got, err, want)
			}
		})
	}
}

func TestHookCannotSendInvalidOrReservedHeaders(t *testing.T) {
	var got recordedRequest
	c := fakeNodeClient(t, recordRequest(&got, func(http.Header, io.Writer) {}))
	c.Token = "own"
	mustSucceed(t, callPut(t.Context(), c))
	want := got.header.Clone()
	want.Set("Baggage", "a=1")

	c.Hook = func(_ context.Context, call *client.Call) func() {
		for _, name := range []string{"authorization", "If-Match", "DHT-TTL", "Prefer", "content-type", "idempotency-key", "a b", "a:b", ""} {
			call.Header[name] = []string{"1"}
		}
		call.Header["baggage"] = []string{"a=1", "b=2\nIf-Match: *"}
		return nil
	}
	mustSucceed(t, callPut(t.Context(), c))
	if fmt.Sprint(got.header) != fmt.Sprint(want) {
		t.Errorf("got the header %v, want %v", got.header, want)
	}
}

func TestPanicOfHookIsLoggedAndDoesNotHideOutcome(t *testing.T) {
	var logged strings.Builder
	log.SetOutput(&logged)
	defer log.SetOutput(os.Stderr)

	c := fakeNodeClient(t, serveKeys)
	for when, hook := range map[string]func(context.Context, *client.Call) func(){
		"at the start": func(context.Context, *client.Call) func() { panic("at the start") },
		"at the end":   func(context.Context, *client.Call) func() { return func() { panic("at the end") } },
	} {
		c.Hook = hook
		version, err := c.Put(t.Context(), "k", nil, client.PutOptions{})
		if version != 7 || err != nil || !strings.Contains(logged.String(), when) {
			t.Errorf("a panic %s: got %d, %v and the log %q, want version 7 and the panic in the log", when, version, err, &logged)
		}
	}
}
