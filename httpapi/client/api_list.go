package client

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"pipelinedht/httpapi/internal/raw"
	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// Listing selects the keys that List yields. The zero value selects all keys of the cluster.
type Listing struct {
	Prefix string // only keys with this prefix
	After  string // only keys after this one, which need not exist
	// Delimiter, if not empty, rolls keys up like directories. Keys that are equal up to the first Delimiter
	// after Prefix are yielded as one common prefix (record.Record.IsPrefix).
	Delimiter string
	Values    bool // include the values
	// KeysOnly allows List to leave out versions and TTLs, which makes it several times cheaper. It has no effect with
	// Values or Delimiter.
	KeysOnly bool

	// Start, After and Before are whole keys, including Prefix. They are bounds in byte order, whatever the direction.
	Start   string // only this key, which need not exist, and the keys above it
	Before  string // if not empty, only keys below this one, which need not exist
	Reverse bool   // list in descending order
	Limit   int    // maximum number of keys to fetch and yield; 0 means no limit
}

// listPageSize is how many keys List requests at a time.
const listPageSize = 10_000

// List yields the keys of the whole cluster in byte order, with their versions. A listing is not a snapshot, but a
// key that exists throughout is yielded exactly once. An error ends the sequence; to resume, list again with After
// set to the last key, or in reverse with Before.
//
// List paginates by itself. It reads a whole page before it yields from it, so the caller may be slow.
func (c *Client) List(ctx context.Context, l Listing) iter.Seq2[record.Record, error] {
	return c.session().list(ctx, l)
}

func (s session) list(ctx context.Context, l Listing) iter.Seq2[record.Record, error] {
	// l holds the cursor. Ranging over the sequence again resumes an unfinished listing, and restarts a finished one.
	whole := l
	return func(yield func(record.Record, error) bool) {
		if l.Limit < 0 {
			refused := l.call(l.Limit)
			yield(record.Record{}, refused.fail(fmt.Errorf("the Limit is %d: give 0 for all keys", l.Limit), false))
			return
		}

		left := cmp.Or(l.Limit, math.MaxInt)
		for more := true; more && left > 0; {
			header, ok := s.yieldPage(ctx, l.Prefix, l.call(min(left, listPageSize)), func(r record.Record, err error) bool {
				left--
				return yield(r, err)
			})
			if !ok {
				return
			}

			if l.Reverse {
				l.Before, more = nextPage(header, "before")
			} else {
				l.After, more = nextPage(header, "after")
			}
		}
		l = whole
	}
}

// yieldPage fetches one page, yields its records, and returns the response header. It returns false if the sequence
// must end.
func (s session) yieldPage(ctx context.Context, prefix string, page call, yield func(record.Record, error) bool) (http.Header, bool) {
	page.scratch = newScratchBuffer()
	defer page.scratch.release()

	hooked := s.beginCall(ctx, Call{Operation: "list", Prefix: prefix})
	body, header, err := s.fetch(ctx, page)
	hooked.end(&err)
	if err != nil {
		yield(record.Record{}, err)
		return nil, false
	}

	parse := raw.ParseRecord
	if page.header.Get("Accept") == plainText && strings.HasPrefix(header.Get("Content-Type"), plainText) {
		parse = parseKeyLine
	}

	for len(body) > 0 {
		var item []byte
		item, body = raw.Cut(body)
		r, err := parse(item)
		if err != nil {
			yield(r, page.fail(fmt.Errorf("cannot read the listing: %w", err), false))
			return nil, false
		}
		if !yield(r, nil) {
			return nil, false
		}
	}
	return header, true
}

const plainText = "text/plain"

// parseKeyLine parses a line of a listing in plain text, which is a percent-encoded key.
func parseKeyLine(line []byte) (record.Record, error) {
	escaped, isWhole := strings.CutSuffix(strings.TrimSuffix(string(line), "\n"), "\r")
	if !isWhole {
		return record.Record{}, io.ErrUnexpectedEOF
	}
	key, err := url.PathUnescape(escaped)
	return record.Record{Key: key}, err
}

// call returns the request for the next page.
func (l *Listing) call(pageSize int) call {
	query := url.Values{"limit": {strconv.Itoa(pageSize)}}
	texts := map[string]string{"prefix": l.Prefix, "start": l.Start, "after": l.After, "before": l.Before, "delimiter": l.Delimiter}
	for name, text := range texts {
		if text != "" {
			query.Set(name, text)
		}
	}
	if l.Reverse {
		query.Set("reverse", "true")
	}
	header := http.Header{"Accept": {ndjson}}
	if l.Values {
		query.Set("values", "true")
		header.Set("Accept", acceptRaw)
	} else if l.KeysOnly && l.Delimiter == "" { // plain text does not mark common prefixes
		header.Set("Accept", plainText)
	}
	return call{method: http.MethodGet, path: "/db", query: query.Encode(), header: header, isListing: true}
}

// nextPage returns the cursor of the next page from the Link header, or false on the last page.
func nextPage(h http.Header, parameter string) (cursor string, more bool) {
	_, target, _ := strings.Cut(h.Get("Link"), "<")
	target, _, more = strings.Cut(target, ">")
	u, err := url.Parse(target)
	if err != nil || !more {
		return "", false
	}
	return u.Query().Get(parameter), true
}

// Keys yields only one node's share of the keys; use [Client.List] for the whole cluster. It yields, in byte order, the
// keys for which the Client's first node is the primary. An error ends the sequence.
func (c *Client) Keys(ctx context.Context) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		listing := call{method: http.MethodGet, path: "/db", isListing: true}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		resp, err := c.session().open(ctx, listing)
		if err != nil {
			yield("", err)
			return
		}
		defer resp.Body.Close()

		in := bufio.NewReader(resp.Body)
		hasLastLine := resp.Header.Get(lengthHeader) == lastLine
		for offset := int64(0); ; {
			line, err := lines.Read(in)
			isAtEnd := err == io.EOF && len(line) == 0 // not errors.Is, because the context's cause may wrap io.EOF
			switch {
			case isAtEnd && hasLastLine:
				err = errCutOff
			case isAtEnd, isLastLine(line, offset):
				return
			}
			offset += int64(len(line))

			var r record.Record
			if err == nil {
				r, err = parseKeyLine(line)
			}
			if err != nil {
				yield("", listing.fail(fmt.Errorf("cannot read the listing: %w", err), false))
				return
			}

			if !yield(r.Key, nil) {
				return
			}
		}
	}
}
