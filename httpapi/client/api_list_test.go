package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
)

func TestKeysParsesPlainListing(t *testing.T) {
	var got recordedRequest
	c := fakeNodeClient(t, recordRequest(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, "a\r\n50%25\r\nx%0D%0Ay\r\n") }))
	var keys []string
	for key, err := range c.Keys(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, key)
	}
	if want := []string{"a", "50%", "x\r\ny"}; !slices.Equal(keys, want) {
		t.Errorf("got %q, want %q", keys, want)
	}
	for range c.Keys(t.Context()) {
		break // the caller may stop early
	}
}

func TestKeysFailsOnTruncatedListing(t *testing.T) {
	for name, text := range map[string]string{"between lines": "a\r\nb\r\n", "within a line": "a\r\nb"} {
		c := fakeNodeClient(t, func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, text)
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		})
		var last error
		for _, err := range c.Keys(t.Context()) {
			last = err
		}
		if last == nil {
			t.Errorf("%s: the listing ended as if it were whole", name)
		}
	}
}

func TestListPagination(t *testing.T) {
	var cursors []string
	c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		cursors = append(cursors, r.URL.Query().Get("after"))
		if q := r.URL.Query(); q.Get("prefix") != "a&" || q.Get("values") != "true" || r.Header.Get("Accept") != "application/x-ndjson, application/vnd.dht.raw" {
			t.Errorf("unexpected request %s", r.URL)
		}

		switch len(cursors) {
		case 1:
			w.Header().Set("Link", `</db?after=a%26%3D&prefix=a%26>; rel="next"`)
			io.WriteString(w, `{"key":"a&1","value":"v","etag":"7"}`+"\n"+`{"prefix":"a&="}`+"\n")
		case 2:
			w.Header().Set("Link", `</db?after=a%26b>; rel="next"`) // an empty page
		case 3:
			io.WriteString(w, `{"key64":"/w==","value64":"/w=="}`+"\n")
		default:
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	c = c.At(c.Address()) // which does not wait for the node to recover

	list := func() (got []string, last error) {
		for r, err := range c.List(t.Context(), client.Listing{Prefix: "a&", After: "a", Delimiter: "=", Values: true}) {
			if last = err; err == nil {
				got = append(got, fmt.Sprintf("%q %t %q %d", r.Key, r.IsPrefix, r.Value, r.Version))
			}
		}
		return got, last
	}

	got, err := list()
	if want := []string{`"a&1" false "v" 7`, `"a&=" true "" 0`, `"\xff" false "\xff" 0`}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
	if want := []string{"a", "a&=", "a&b"}; !slices.Equal(cursors, want) {
		t.Errorf("got the cursors %q, want %q", cursors, want)
	}

	if got, err = list(); !errors.Is(err, client.ErrNotDone) || len(got) > 0 {
		t.Errorf("from a node that cannot read: got %s, %v", got, err)
	}
}

func TestListInReverseFetchesOnlyItsLimit(t *testing.T) {
	var queries []string
	c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		queries = append(queries, r.URL.RawQuery)
		w.Header().Set("Link", `<?after=a&before=k&reverse=true>; rel="next"`)
		io.WriteString(w, `{"key":"k"}`+"\n")
	})
	for _, err := range c.List(t.Context(), client.Listing{After: "a", Before: "z", Reverse: true, Limit: 2}) {
		if err != nil {
			t.Fatal(err)
		}
	}

	if err := firstError(c.List(t.Context(), client.Listing{Limit: -1})); !errors.Is(err, client.ErrNotDone) {
		t.Errorf("a negative limit: got %v", err)
	}
	want := []string{"after=a&before=z&limit=2&reverse=true", "after=a&before=k&limit=1&reverse=true"}
	if !slices.Equal(queries, want) {
		t.Errorf("got the queries %q, want %q", queries, want)
	}
}

func TestKeysFailsIfCancelledByAnotherCallsBrokenConnection(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := fakeNodeClient(t, func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, "a\r\n")
			http.NewResponseController(w).Flush()
			time.Sleep(time.Minute)
		})

		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, &client.Error{Unknown: true, Err: io.EOF})
		defer cancel()
		var err error
		for _, err = range c.Keys(ctx) {
		}
		expectKind(t, "Keys", err, client.ErrNotDone)
	})
}

func TestListOfKeysOnlyDecodesPlainTextAndRejectsTruncatedKey(t *testing.T) {
	c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", r.Header.Get("Accept"))
		io.WriteString(w, "a b+\r\n%00%FF%0A\r\ntruncat")
	})

	var keys []string
	var last error
	for r, err := range c.List(t.Context(), client.Listing{KeysOnly: true}) {
		if last = err; err == nil {
			keys = append(keys, r.Key)
		}
	}
	if want := []string{"a b+", "\x00\xff\n"}; !slices.Equal(keys, want) || last == nil {
		t.Errorf("got %q and %v, want %q and an error", keys, last, want)
	}
}
