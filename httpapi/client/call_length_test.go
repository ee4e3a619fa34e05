package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"pipelinedht/httpapi/client"
)

// The reads below see a proxy that ends each response cleanly, whatever part of the node's body it has passed on.

const twoKeys = "a\r\nb\r\n"

type checkedRead struct {
	body, length string // of the whole response
	want         string
	read         func(context.Context, *client.Client) (string, error)
}

func withLastLine(body string) string { return fmt.Sprintf(`%s{"length":%d}`+"\n", body, len(body)) }

func listAll(l client.Listing) func(context.Context, *client.Client) (string, error) {
	return func(ctx context.Context, c *client.Client) (keys string, _ error) {
		for r, err := range c.List(ctx, l) {
			if err != nil {
				return keys, err
			}
			keys += r.Key
		}
		return keys, nil
	}
}

var checkedReads = map[string]checkedRead{
	"Get": {"value", "5", "value", func(ctx context.Context, c *client.Client) (string, error) {
		v, err := c.Get(ctx, "k")
		return string(v.Bytes), err
	}},
	"List":      {withLastLine(`{"key":"a"}` + "\n" + `{"key":"b"}` + "\n"), "last-line", "ab", listAll(client.Listing{})},
	"List keys": {withLastLine(twoKeys), "last-line", "ab", listAll(client.Listing{KeysOnly: true})},
	"Keys": {withLastLine(twoKeys), "last-line", "ab", func(ctx context.Context, c *client.Client) (keys string, _ error) {
		for key, err := range c.Keys(ctx) {
			if err != nil {
				return keys, err
			}
			keys += key
		}
		return keys, nil
	}},
}

func (r *checkedRead) respond(w http.ResponseWriter, req *http.Request, body string) {
	if r.length != "last-line" || slices.Contains(req.Header.Values("Prefer"), "length=last-line") {
		w.Header().Set("DHT-Length", r.length)
	}
	w.Header().Set("ETag", `"7"`)
	w.Header().Set("Content-Type", "text/plain")
	io.WriteString(w, body)
}

func TestReadFailsUnlessBodyHasStatedLength(t *testing.T) {
	for name, r := range checkedReads {
		t.Run(name, func(t *testing.T) {
			var body atomic.Value
			c := fakeNodeClient(t, func(w http.ResponseWriter, req *http.Request) { r.respond(w, req, body.Load().(string)) })
			c = c.At(c.Address()) // which does not retry

			body.Store(r.body)
			if got, err := r.read(t.Context(), c); got != r.want || err != nil {
				t.Errorf("the whole body: got %q, %v, want %q", got, err, r.want)
			}

			firstLine := strings.SplitAfter(r.body, "\n")[0]
			damaged := []string{firstLine + r.body} // a runtime has silently repeated the request
			for end := range len(r.body) {
				damaged = append(damaged, r.body[:end])
			}
			for _, text := range damaged {
				body.Store(text)
				if got, err := r.read(t.Context(), c); !errors.Is(err, client.ErrNotDone) {
					t.Errorf("the body %q: got %q, %v, want ErrNotDone", text, got, err)
				}
			}
		})
	}
}

func TestReadIsRetriedAfterPartOfBody(t *testing.T) {
	for _, name := range []string{"Get", "List"} {
		r := checkedReads[name]
		var requests atomic.Int32
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			body := r.body
			if strings.HasPrefix(req.URL.Path, "/db") && requests.Add(1) == 1 {
				body = ""
			}
			r.respond(w, req, body)
		}))
		t.Cleanup(node.Close)
		address := node.Listener.Addr().String()
		if got, err := r.read(t.Context(), newClient(t, address, address)); got != r.want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, r.want)
		}
	}
}

// A gateway may pass on only the headers that it knows.
func TestLastLineIsNoKeyIfProxyRemovesLengthHeader(t *testing.T) {
	for name, r := range checkedReads {
		if name == "Get" { // a value that looks like a last line must stay
			r.body, r.want = withLastLine(""), withLastLine("")
		}
		r.length = ""
		c := fakeNodeClient(t, func(w http.ResponseWriter, req *http.Request) { r.respond(w, req, r.body) })
		if got, err := r.read(t.Context(), c); got != r.want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, r.want)
		}
	}
}
