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

// Watching says which changes Watch yields.
type Watching struct {
	Prefix string // that the keys begin with
	Since  string // ID of an EventSynced, or "now"; if empty, the feed begins with all existing keys
}

// watchIdleTimeout is how long a feed may be silent. A node sends at least one line every 15 s.
const watchIdleTimeout = 45 * time.Second

// Watch yields the changes in the cluster, as docs/guides/watch.md describes, until ctx ends. If the feed breaks,
// because the node has stopped or failed, Watch goes on through another node of the cluster. An error is the
// last item. It means that the request is wrong, or that no node has answered for a minute.
func (c *Client) Watch(ctx context.Context, w Watching) iter.Seq2[record.Event, error] {
	return func(yield func(record.Event, error) bool) {
		f := watcher{rotation: c.newRotation(), since: w.Since}
		for {
			more, err := f.stream(ctx, w.Prefix, yield)
			if !more {
				return
			}
			if err = f.advance(ctx, err); err != nil {
				yield(record.Event{}, err)
				return
			}
		}
	}
}

// watcher is a feed that outlives its connections.
type watcher struct {
	*rotation
	since   string
	started bool // a node has sent a part of the feed
}

// stream yields the events of one node. If the feed ends, it returns true and the reason. It returns false if
// the caller of Watch does not want more events.
func (f *watcher) stream(ctx context.Context, prefix string, yield func(record.Event, error) bool) (more bool, err error) {
	ctx, idle := withIdleTimeout(ctx, watchIdleTimeout)
	defer idle.stop()
	query := url.Values{"watch": {"true"}, "prefix": {prefix}}
	if f.since != "" {
		query.Set("since", f.since)
	}
	request := call{
		method: http.MethodGet, path: "/db", query: query.Encode(), header: http.Header{"Accept": {"application/x-ndjson"}},
	}
	resp, err := f.pick(ctx).do(ctx, request)
	if err != nil {
		return true, err
	}
	defer resp.Body.Close()
	f.recordSuccess(ctx)
	if f.started && f.since == "" {
		// This node begins with all keys, and does not know that the caller has seen some of them.
		if !yield(record.Event{Kind: record.EventReset, Partition: -1}, nil) {
			return false, nil
		}
	}
	f.started = true
	in := bufio.NewReader(resp.Body)
	for {
		line, err := lines.Read(in)
		if err != nil {
			return true, request.fail(fmt.Errorf("the watch broke off: %w", err), false)
		}
		f.recordSuccess(ctx)
		idle.Reset(watchIdleTimeout)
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
