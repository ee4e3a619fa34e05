package httpapi

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
)

// GET /db?watch is a feed. Its answer has no end, and a line for each change (record.Event). Browsers ask for
// the same lines as text/event-stream, and connect again automatically when the feed breaks.
//
// The Table reports the changes. Existing keys are listed as for any other client. A client that reads slowly
// does not get every change. When it reads on, it gets the latest state of each key. It keeps one answer of
// the Table in memory, so a client that does not read at all is cut off.

// watchQuery is the parameter that asks for a feed.
const watchQuery = "watch"

// feedBytes and feedPartBytes are the approximate memory of a feed while its client does not read. The first
// is for the data that the client will get, and the second for a position in the log of each partition. All
// feeds together take at most Limits.LargeBytes, which is enough for 1,000 feeds of 1,024 partitions.
const feedBytes, feedPartBytes = 128 << 10, 128

var (
	errDraining   = fmt.Errorf("%w: the node is shutting down", partition.ErrUnavailable)
	errSlowReader = faultf(http.StatusRequestTimeout, "the client reads too slowly: resume the watch from the last id")
	errMoved      = fmt.Errorf("%w: the node has joined or left a cluster", partition.ErrUnavailable)
)

// feedWriter writes a feed.
type feedWriter struct {
	listingWriter
	feeds   *feeds
	r       *http.Request
	listing partition.Listing // lists all keys of the feed
	events  bool              // as text/event-stream
	resumed bool              // the client has read a part of the feed before
	begun   bool              // something was sent
}

// feeds has what all feeds share.
type feeds struct {
	table   Table
	cluster Cluster
	access  *Access
	limits  Limits
	lists   *lists // reads the keys that exist when a feed begins
	drained context.Context
	memory  *semaphore.Weighted // of all feeds
	count   prometheus.Gauge
}

func newFeeds(cfg *Config, lists *lists, drained context.Context, count prometheus.Gauge) *feeds {
	return &feeds{
		table: cfg.Table, cluster: cfg.Cluster, access: cfg.Access, limits: cfg.Limits, lists: lists, drained: drained,
		memory: semaphore.NewWeighted(int64(cfg.Limits.LargeBytes)), count: count,
	}
}

// serve answers GET /db?watch.
func (s *feeds) serve(w http.ResponseWriter, r *http.Request, q *listQuery) error {
	if len(q.After) > 0 || len(q.Delimiter) > 0 || q.Limit > 0 {
		return faultf(http.StatusBadRequest, "a watch takes prefix, partition, values and since: leave after, delimiter and limit out")
	}
	if id := r.Header.Get("Last-Event-ID"); id != "" {
		q.since = id // a browser connects again, to the same URL as before
	}
	of := partition.Feed{Partitions: q.Partitions, Prefix: q.Prefix, FromNow: q.since == "now"}
	if q.since != "" && !of.FromNow {
		var err error
		if of.Since, err = partition.ParseCheckpoint(q.since); err != nil {
			return faultf(http.StatusBadRequest, `since=%s: give now, or the last "id" of a watch`, shorten(q.since))
		}
	}
	partitions := 0
	if m := s.cluster.Ring(); m != nil {
		partitions = len(m.Table)
	}
	cost := int64(min(feedBytes+feedPartBytes*partitions, s.limits.LargeBytes))
	if !s.memory.TryAcquire(cost) {
		return fmt.Errorf("%w: this node has reached its limit of watches", partition.ErrUnavailable)
	}
	defer s.memory.Release(cost)
	s.count.Inc()
	defer s.count.Dec()
	waitWithoutEnd(w)
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	defer context.AfterFunc(s.drained, func() { cancel(errDraining) })()
	defer s.access.during(r, readKeys, string(q.Prefix), cancel)()
	o := &feedWriter{
		listingWriter: listingWriter{lists: s.lists, ctx: ctx, form: formLines, values: q.Values, client: pacedWriter{w: w}},
		feeds:         s, r: r, listing: q.Listing, events: wantsEvents(r.Header), resumed: of.Since.Stamp != 0,
	}
	o.buf = bufio.NewWriterSize(&o.client, listingBuffer)
	w.Header().Add("Vary", "Accept, Last-Event-ID")
	// Otherwise nginx holds the first lines back until there are 4 KiB.
	w.Header().Set("X-Accel-Buffering", "no")
	w.Header().Set("Content-Type", o.contentType())
	if o.events {
		w.Header().Set("Content-Type", eventStream)
	}
	if r.Method == http.MethodHead {
		return nil
	}
	err := s.table.Feed(ctx, of, o.tell)
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	if !o.begun {
		return err
	}
	status, detail := explain(err)
	o.line(&record.Event{Kind: record.EventEnd, Status: status, Detail: detail})
	_ = o.flush() // an error does not matter, because the client may be gone
	return nil
}

// tell writes changes.
func (o *feedWriter) tell(events []partition.Event) error {
	if err := o.feeds.access.allow(o.r, readKeys, string(o.listing.Prefix)); err != nil {
		return err // the client has lost the right since the last call
	}
	for i := range events {
		e := &events[i]
		var err error
		switch e.Kind {
		case partition.EventPut:
			err = o.put(int(e.Partition), &e.Item)
		case partition.EventDelete:
			o.line(&record.Event{Kind: record.EventDelete, Partition: int(e.Partition), Record: record.Record{Key: string(e.Item.Key)}})
		case partition.EventReset:
			err = o.reset(e)
		case partition.EventSynced:
			o.line(&record.Event{Kind: record.EventSynced, ID: e.Checkpoint.String()})
		}
		if err != nil {
			return err
		}
	}
	return o.flush()
}

// put writes a key's value. If the key was deleted since, it writes nothing, because a delete event follows.
func (o *feedWriter) put(p int, item *partition.Listed) error {
	_, err := o.load(item, func(r *record.Record) {
		o.line(&record.Event{Kind: record.EventPut, Partition: p, Record: *r})
	})
	return err
}

// reset lists all keys of a partition, or of the whole feed, because their changes are not known any more.
func (o *feedWriter) reset(e *partition.Event) error {
	l, p := o.listing, -1
	if !e.All {
		l.Partitions, p = []partition.ID{e.Partition}, int(e.Partition)
	}
	if !e.All || o.resumed {
		o.line(&record.Event{Kind: record.EventReset, Partition: p})
	}
	m := o.feeds.cluster.Ring()
	if m == nil {
		return errMoved // the node is in a new cluster, which has no map yet
	}
	var release func()
	l.Bytes, release = o.lists.pageBytes()
	defer release()
	for {
		page, err := o.lists.readPage(o.ctx, l, !o.begun)
		if err != nil {
			return err
		}
		if page.Cluster != e.Checkpoint.Cluster {
			return errMoved
		}
		for i := range page.Items {
			if err := o.put(int(partition.Of(page.Items[i].Key, len(m.Table))), &page.Items[i]); err != nil {
				return err
			}
		}
		if page.Next == nil {
			return nil
		}
		if err := o.flush(); err != nil {
			return err
		}
		l.After = page.Next
	}
}

// refuseEvents tells a browser's EventSource that there is no feed now, and when to connect again. The answer
// has status 200, because after any other status an EventSource never connects again.
func refuseEvents(w http.ResponseWriter, status int, detail string) {
	w.Header().Set("Content-Type", eventStream)
	out := bufio.NewWriter(w)
	out.WriteString("retry: 1000\n") // milliseconds
	writeEvent(out, &record.Event{Kind: record.EventEnd, Status: status, Detail: detail})
	_ = out.Flush() // an error does not matter, because the client is gone then
}

// eventStream is the media type that an EventSource asks for.
const eventStream = "text/event-stream"

// writeEvent writes a line of a feed for an EventSource.
func writeEvent(out *bufio.Writer, e *record.Event) {
	if e.ID != "" {
		out.WriteString("id: " + e.ID + "\n")
	}
	out.WriteString("data: ")
	e.Write(out)
	out.WriteString("\n\n")
}

// line writes one line. The buffer stores an error, and flush returns it.
func (o *feedWriter) line(e *record.Event) {
	o.begun = true
	if o.events {
		writeEvent(o.buf, e)
		return
	}
	e.Write(o.buf)
	o.buf.WriteByte('\n')
}

// flush sends what was written.
func (o *feedWriter) flush() error {
	o.client.left = 0 // set a new deadline, because the last one may have passed
	began := time.Now()
	err := o.buf.Flush()
	if err == nil {
		err = http.NewResponseController(o.client.w).Flush()
	}
	if err == nil && time.Since(began) > o.feeds.limits.ReaderPause {
		return errSlowReader
	}
	return err
}
