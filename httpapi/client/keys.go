package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// keyPath is in front of every key.
const keyPath = "/db/"

// KeyPath returns the path of a key in a URL, such as /db/users/7. It percent-encodes what would have another
// meaning there.
//
// A "/" stays as it is, because some proxies refuse %2F. Beside another "/", or beside "." or "..", it
// becomes %2F. Otherwise programs on the way would shorten the path, and it would lead to another key.
func KeyPath(key string) string {
	parts := strings.Split(key, "/")
	isPlain := func(part string) bool { return part != "" && part != "." && part != ".." }
	path := keyPath + url.PathEscape(parts[0])
	for i, part := range parts[1:] {
		slash := "%2F"
		isLast := i+2 == len(parts)
		if isPlain(parts[i]) && (isPlain(part) || part == "" && isLast) {
			slash = "/"
		}
		path += slash + url.PathEscape(part)
	}
	return path
}

// Version of a value. Two values of a key never have the same version. 0 is no version.
type Version uint64

// noVersion is the version of a value that came without an ETag, because something in front of the node has
// removed it. No value has this version. With 0, a write on the condition of this version would replace any
// value.
const noVersion = ^Version(0)

// tag returns the ETag for v.
func (v Version) tag() string { return `"` + strconv.FormatUint(uint64(v), 10) + `"` }

// versionOf reads the ETag of an answer; 0 if there is none.
func versionOf(h http.Header) Version {
	v, _ := record.VersionOf(h.Get("ETag"))
	return Version(v)
}

// Value is what a key holds. Found is false if it holds nothing.
type Value struct {
	Found     bool
	Bytes     []byte
	MediaType string // as it was given with the value; without one, application/octet-stream
	Version   Version
	TTL       time.Duration // time that the value has left to live, in whole seconds; 0 means for ever
}

// Condition of a write. The node checks it in one step with the write. The zero Condition always holds.
type Condition struct {
	IfAbsent  bool    // the key must hold nothing
	IfPresent bool    // the key must hold something
	IfVersion Version // the key must hold this version; 0: any
	// Wait is how long the node waits for IfAbsent or IfPresent to hold, in whole seconds.
	Wait time.Duration
}

func (c Condition) header() http.Header {
	h := make(http.Header)
	if c.IfAbsent {
		h.Set("If-None-Match", "*")
	}
	// A request has only one If-Match. A version includes the condition that there is a value.
	if c.IfVersion != 0 {
		h.Set("If-Match", c.IfVersion.tag())
	} else if c.IfPresent {
		h.Set("If-Match", "*")
	}
	return h
}

// waitTime is how long one request waits if the caller wants to wait longer. Many proxies end a request after
// a minute.
const waitTime = 50 * time.Second

// Wait reads a key as soon as it does not have that version any more. With version 0 it reads the key as soon
// as the key has a value. It repeats its request until ctx ends.
func (c *Client) Wait(ctx context.Context, key string, version Version) (Value, error) {
	for {
		header := make(http.Header)
		if version != 0 {
			header.Set("If-None-Match", version.tag())
		}
		begun := time.Now()
		value, err := c.get(ctx, key, header, waitTime)
		var answer *Error
		unchanged := errors.As(err, &answer) && (answer.Status == http.StatusNotModified || answer.ofProxy && time.Since(begun) >= retryPause)
		if !unchanged && (err != nil || value.Found || version != 0) {
			return value, err
		}
		// A proxy may have answered, or does not support waiting.
		if time.Since(begun) < retryPause && !pause(ctx, retryPause) {
			return Value{}, &Error{Request: "GET " + KeyPath(key), Err: context.Cause(ctx)}
		}
	}
}

// Get reads a key.
func (c *Client) Get(ctx context.Context, key string) (Value, error) { return c.get(ctx, key, nil, 0) }

// get reads a key by a request with these headers, which may wait. Carries all fields of partition.Record.
func (c *Client) get(ctx context.Context, key string, header http.Header, wait time.Duration) (Value, error) {
	body, h, err := c.fetch(ctx, call{method: http.MethodGet, path: keyPath + key, header: header, wait: wait})
	if err != nil {
		return Value{}, err
	}
	if h.Get("DHT-Found") == "false" {
		return Value{}, nil
	}
	seconds, _ := strconv.Atoi(h.Get("DHT-TTL")) // 0 without one
	return Value{
		Found: true, Bytes: body, MediaType: h.Get("Content-Type"), Version: cmp.Or(versionOf(h), noVersion),
		TTL: time.Duration(seconds) * time.Second,
	}, nil
}

// PutOptions are the options of a Put. The zero PutOptions are for a plain put.
type PutOptions struct {
	Condition
	MediaType string        // media type of the value, such as "text/plain"; empty for plain bytes
	TTL       time.Duration // time to live; 0 means for ever
	KeepTTL   bool          // the value ends when the one before it would have ended; TTL is ignored
}

// Put sets a key's value and returns its new version. Errors: ErrCondition, ErrNotDone, ErrUnknown.
// Carries all fields of partition.Record.
func (c *Client) Put(ctx context.Context, key string, value []byte, options PutOptions) (Version, error) {
	header := options.header()
	if options.MediaType != "" {
		header.Set("Content-Type", options.MediaType)
	}
	if options.KeepTTL {
		header.Set("DHT-TTL", "keep")
	} else if options.TTL != 0 {
		header.Set("DHT-TTL", options.TTL.String())
	}
	// Not PUT, which proxies repeat; see delete.go.
	_, h, err := c.fetch(ctx, call{method: http.MethodPost, path: keyPath + key, header: header, body: value, wait: options.Wait})
	if err != nil {
		return 0, err
	}
	return cmp.Or(versionOf(h), noVersion), nil
}

// AddOptions are the options of an Add. The zero AddOptions are for a plain counter.
type AddOptions struct {
	Min, Max *int64        // limits of the sum; nil: none
	TTL      time.Duration // time to live if the key has no value yet; 0 means for ever
}

// Add adds to the number that a key has, and returns the sum. A key without a value counts as 0. If the sum
// would be beyond a limit, nothing changes. Then you get ErrCondition, and the number as it is. Other errors:
// ErrNotDone, ErrUnknown.
func (c *Client) Add(ctx context.Context, key string, by int64, options AddOptions) (sum int64, version Version, err error) {
	query := "add=" + strconv.FormatInt(by, 10)
	if options.Min != nil {
		query += "&min=" + strconv.FormatInt(*options.Min, 10)
	}
	if options.Max != nil {
		query += "&max=" + strconv.FormatInt(*options.Max, 10)
	}
	if options.TTL != 0 {
		query += "&ttl=" + options.TTL.String()
	}
	add := call{method: http.MethodPost, path: keyPath + key, query: query}
	body, h, err := c.fetch(ctx, add)
	var failure *Error
	if errors.Is(err, ErrCondition) && errors.As(err, &failure) {
		if sum, numberErr := strconv.ParseInt(failure.Detail, 10, 64); numberErr == nil {
			failure.Detail = fmt.Sprintf("the sum would pass its limit, so the counter stays %d", sum)
			return sum, failure.Version, err
		}
	}
	if err != nil {
		return 0, 0, err
	}
	if sum, err = strconv.ParseInt(string(bytes.TrimSpace(body)), 10, 64); err != nil {
		return 0, 0, add.fail(fmt.Errorf("read the sum: %w", err), true)
	}
	return sum, cmp.Or(versionOf(h), noVersion), nil
}

// Renew gives a value a new time to live; 0: it stays for ever. Its bytes and its version stay the same. Errors:
// ErrCondition, also if the key has no value; ErrNotDone; ErrUnknown.
func (c *Client) Renew(ctx context.Context, key string, ttl time.Duration, condition Condition) error {
	condition.IfPresent = true
	header := condition.header()
	header.Set("DHT-TTL", ttl.String())
	if ttl == 0 {
		header.Set("DHT-TTL", "none")
	}
	_, _, err := c.fetch(ctx, call{
		method: http.MethodPatch, path: keyPath + key, header: header, wait: condition.Wait, idempotent: condition.IfVersion != 0,
	})
	return err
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

// Listing says which keys List yields. The zero Listing means all keys of the cluster.
type Listing struct {
	Prefix string // that the keys begin with
	After  string // list only keys after this one, which need not exist
	// Delimiter, if not empty, groups keys. All keys that have it behind Prefix, and are equal up to it, are
	// yielded as one common prefix (Record.IsPrefix).
	Delimiter string
	Values    bool // yield the values, too
}

// listedAtOnce is how many keys List asks for at a time.
const listedAtOnce = 10_000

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
	query := url.Values{"limit": {strconv.Itoa(listedAtOnce)}}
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

// partBytes and partLines limit what Batch sends with one request. A larger line is sent alone.
const partBytes, partLines = 512 << 10, 10_000

// Batch carries out operations, many with one request, and yields the answer to each, in order. An operation
// without Op is a put. Each answer has the outcome of one operation; see record.Answer.
//
// An error is the last item. With ErrUnknown, the operations after the last answer may have taken effect, as
// far as Batch had read them. With ErrNotDone, none of them has.
func (c *Client) Batch(ctx context.Context, operations iter.Seq[record.Operation]) iter.Seq2[record.Answer, error] {
	return func(yield func(record.Answer, error) bool) {
		var part bytes.Buffer
		var keys []string // of the lines in part
		sent := 0
		send := func() bool {
			ok := c.sendPart(ctx, part.Bytes(), keys, sent, yield)
			sent += len(keys)
			part.Reset()
			keys = keys[:0]
			return ok
		}
		out := bufio.NewWriter(&part)
		for o := range operations {
			o.Write(out)
			out.WriteByte('\n')
			out.Flush() // to memory, which cannot fail
			keys = append(keys, o.Key)
			if (part.Len() >= partBytes || len(keys) == partLines) && !send() {
				return
			}
		}
		if len(keys) > 0 {
			send()
		}
	}
}

// sendPart sends lines with these keys, and yields the answers. before is the number of lines in earlier
// requests. It returns false if the caller of Batch must get no more answers.
func (c *Client) sendPart(ctx context.Context, part []byte, keys []string, before int, yield func(record.Answer, error) bool) bool {
	batch := call{method: http.MethodPost, path: "/db", header: http.Header{"Content-Type": {"application/x-ndjson"}}, body: part}
	var resp *http.Response
	err := c.somewhere(ctx, &batch, func(node *Client, _ time.Duration) (err error) {
		resp, err = node.do(ctx, batch)
		return err
	})
	if err != nil {
		yield(record.Answer{}, err)
		return false
	}
	defer resp.Body.Close()
	in := bufio.NewReader(resp.Body)
	for _, key := range keys {
		text, err := lines.Read(in)
		var a record.Answer
		if err == nil {
			a, err = record.ParseAnswer(text)
		}
		if err != nil {
			yield(a, batch.fail(fmt.Errorf("read the response: %w", err), true))
			return false
		}
		if a.Ended {
			yield(record.Answer{}, &Error{Request: "POST /db", Status: a.Status, Detail: a.Detail})
			return false
		}
		if a.Line != 0 {
			a.Line += before
		}
		if a.Key == "" {
			a.Key = key // if a line is too long, the node does not read its key
		}
		if !yield(a, nil) {
			return false
		}
	}
	_, _ = in.Discard(1) // read to the end of the answer, so that the connection can be used again
	return true
}

// Watching says which changes Watch yields.
type Watching struct {
	Prefix string // that the keys begin with
	Since  string // ID of an EventSynced, or "now"; if empty, the feed begins with all existing keys
}

// watchSilence is how long a feed may be silent. A node sends at least one line every 15 s.
const watchSilence = 45 * time.Second

// Watch yields the changes in the cluster, as docs/guides/watch.md describes, until ctx ends. If the feed breaks,
// because the node has stopped or failed, Watch goes on through another node of the cluster. An error is the
// last item. It means that the request is wrong, or that no node has answered for a minute.
func (c *Client) Watch(ctx context.Context, w Watching) iter.Seq2[record.Event, error] {
	return func(yield func(record.Event, error) bool) {
		f := follower{nodesInTurn: c.nodesInTurn(), since: w.Since}
		for {
			more, err := f.follow(ctx, w.Prefix, yield)
			if !more {
				return
			}
			if err = f.next(ctx, err); err != nil {
				yield(record.Event{}, err)
				return
			}
		}
	}
}

// follower is a feed that outlives its connections.
type follower struct {
	*nodesInTurn
	since string
	begun bool // a node has sent a part of the feed
}

// follow yields the events of one node. If the feed ends, it returns true and the reason. It returns false if
// the caller of Watch does not want more events.
func (f *follower) follow(ctx context.Context, prefix string, yield func(record.Event, error) bool) (more bool, err error) {
	ctx, silence := untilSilent(ctx, watchSilence)
	defer silence.end()
	query := url.Values{"watch": {"true"}, "prefix": {prefix}}
	if f.since != "" {
		query.Set("since", f.since)
	}
	request := call{
		method: http.MethodGet, path: "/db", query: query.Encode(), header: http.Header{"Accept": {"application/x-ndjson"}},
	}
	resp, err := f.now(ctx).do(ctx, request)
	if err != nil {
		return true, err
	}
	defer resp.Body.Close()
	f.answered(ctx)
	if f.begun && f.since == "" {
		// This node begins with all keys, and does not know that the caller has seen some of them.
		if !yield(record.Event{Kind: record.EventReset, Partition: -1}, nil) {
			return false, nil
		}
	}
	f.begun = true
	in := bufio.NewReader(resp.Body)
	for {
		line, err := lines.Read(in)
		if err != nil {
			return true, request.fail(fmt.Errorf("the watch broke off: %w", err), false)
		}
		f.answered(ctx)
		silence.Reset(watchSilence)
		e, err := record.ParseEvent(line)
		switch {
		case err != nil:
			return true, request.fail(fmt.Errorf("read the watch: %w", err), false)
		case e.Kind == record.EventEnd:
			return true, request.fail(errors.New(e.Detail), false)
		case e.Kind == record.EventReset:
			// The caller will forget the keys that do not come again. If the feed breaks before all have
			// come, only one from the beginning brings the others.
			f.since = ""
		case e.Kind == record.EventSynced:
			f.since = e.ID
		}
		if !yield(e, nil) {
			return false, nil
		}
	}
}
