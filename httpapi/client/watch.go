package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// Watching selects the changes that Watch yields.
type Watching struct {
	Prefix string // only keys that start with it
	Since  string // the ID of an EventSynced to resume from, or "now"; if empty, all existing keys come first
}

// watchIdleTimeout detects a dead connection. A node sends a line at least every 15 s.
const watchIdleTimeout = 45 * time.Second

// Watch yields the changes in the cluster until ctx is done. The latest state of each key is delivered at least
// once, and intermediate states may be skipped. See record.EventKind for the events, and docs/guides/watch.md.
//
// If its node stops or fails, Watch resumes through another node of the cluster. An error ends the sequence. Unless
// ctx is done, it means that the request is invalid, or that no node has served it for a minute.
func (c *Client) Watch(ctx context.Context, w Watching) iter.Seq2[record.Event, error] {
	return func(yield func(record.Event, error) bool) {
		wt := watcher{retrier: c.fork().longRetrier(), since: w.Since}
		err := wt.run(ctx, func(node *Client) error { return wt.stream(ctx, node, w.Prefix, yield) })
		if err != nil {
			yield(record.Event{}, err)
		}
	}
}

// watcher is the state of a watch across its connections.
type watcher struct {
	*retrier
	since   string
	started bool // some node has already sent a response
}

// stream yields the events of one connection, and returns why it has ended. It returns nil if the caller of Watch
// has stopped iterating.
func (wt *watcher) stream(ctx context.Context, node *Client, prefix string, yield func(record.Event, error) bool) error {
	ctx, idle := withIdleTimeout(ctx, watchIdleTimeout)
	defer idle.stop()
	query := url.Values{"watch": {"true"}, "prefix": {prefix}}
	if wt.since != "" {
		query.Set("since", wt.since)
	}
	request := call{
		method: http.MethodGet, path: "/db", query: query.Encode(), header: http.Header{"Accept": {"application/x-ndjson"}},
	}
	resp, err := node.do(ctx, request)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	wt.recordProgress(ctx)
	if wt.started && wt.since == "" {
		// This node starts over with all keys. It does not know that the caller has seen some, which may be gone.
		if !yield(record.Event{Kind: record.EventReset, Partition: -1}, nil) {
			return nil
		}
	}
	wt.started = true
	in := bufio.NewReader(resp.Body)
	for {
		line, err := lines.Read(in)
		if err != nil {
			return request.fail(fmt.Errorf("the watch broke off: %w", err), false)
		}
		idle.Reset(watchIdleTimeout)
		e, err := record.ParseEvent(line)
		switch {
		case err != nil:
			return request.fail(fmt.Errorf("read the watch: %w", err), false)
		case e.Kind == record.EventEnd:
			return &Error{Request: request.name(), Code: e.Code, Err: errors.New(e.Detail)}
		case e.Kind == record.EventReset:
			// The caller will drop the keys that are not sent again. If the connection breaks before all have come,
			// only starting over delivers the rest.
			wt.since = ""
		case e.Kind == record.EventSynced:
			wt.since = e.ID
		}
		if !yield(e, nil) {
			return nil
		}
	}
}
