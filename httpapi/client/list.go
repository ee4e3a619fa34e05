package client

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// Listing says which keys List yields. The zero Listing means all keys of the cluster.
type Listing struct {
	Prefix string // that the keys begin with
	After  string // list only keys after this one, which need not exist
	// Delimiter, if not empty, groups keys. All keys that have it behind Prefix, and are equal up to it, are
	// yielded as one common prefix (Record.IsPrefix).
	Delimiter string
	Values    bool // yield the values, too
}

// listPageSize is how many keys List asks for at a time.
const listPageSize = 10_000

// List yields the keys of the whole cluster in byte order, with their versions. A key that exists during the
// whole listing comes exactly once. An error is the last item. To go on after an error, list again After the
// last key.
//
// The caller may be slow, because List has read a whole page before it yields the page's first key.
func (c *Client) List(ctx context.Context, l Listing) iter.Seq2[record.Record, error] {
	return func(yield func(record.Record, error) bool) {
		for more := true; more; {
			page := l.call()
			body, header, err := c.fetch(ctx, page)
			if err != nil {
				yield(record.Record{}, err)
				return
			}
			for line := range bytes.Lines(body) {
				r, err := record.Parse(line)
				if err != nil {
					yield(r, page.fail(fmt.Errorf("read the listing: %w", err), false))
					return
				}
				if !yield(r, nil) {
					return
				}
			}
			l.After, more = nextPage(header)
		}
	}
}

// call returns the request for the next page.
func (l *Listing) call() call {
	query := url.Values{"limit": {strconv.Itoa(listPageSize)}}
	for name, text := range map[string]string{"prefix": l.Prefix, "after": l.After, "delimiter": l.Delimiter} {
		if text != "" {
			query.Set(name, text)
		}
	}
	if l.Values {
		query.Set("values", "true")
	}
	header := http.Header{"Accept": {"application/x-ndjson"}}
	return call{method: http.MethodGet, path: "/db", query: query.Encode(), header: header}
}

// nextPage returns the key after which the next page begins. It returns false if there is no next page.
func nextPage(h http.Header) (after string, more bool) {
	_, target, _ := strings.Cut(h.Get("Link"), "<")
	target, _, more = strings.Cut(target, ">")
	u, err := url.Parse(target)
	if err != nil || !more {
		return "", false
	}
	return u.Query().Get("after"), true
}

// Keys streams the keys of which the node is primary, in byte order. An error is the last item.
func (c *Client) Keys(ctx context.Context) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		listing := call{method: http.MethodGet, path: "/db"}
		resp, err := c.do(ctx, listing)
		if err != nil {
			yield("", err)
			return
		}
		defer resp.Body.Close()
		in := bufio.NewReader(resp.Body)
		for {
			line, err := lines.Read(in)
			if errors.Is(err, io.EOF) && len(line) == 0 {
				return
			}
			var key string
			if err == nil {
				key, err = url.PathUnescape(strings.TrimSuffix(string(line), "\r\n"))
			}
			if err != nil {
				yield("", listing.fail(fmt.Errorf("read the listing: %w", err), false))
				return
			}
			if !yield(key, nil) {
				return
			}
		}
	}
}
