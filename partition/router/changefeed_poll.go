package router

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/rpc"
)

// maxPollPrefixBytes limits the prefixes of a poll together, so that it fits its lane. Longer ones are cut, which only
// fetches more keys than are wanted.
const maxPollPrefixBytes = 256 << 10

// These estimate the memory of a poll beside its events: for each partition in the request and in each position that
// the response leads to, and for each prefix.
const (
	partBytes         = 80
	partPositionBytes = 40
	prefixBytes       = 24
)

// poll is one request to a primary on behalf of some subscriptions, and then its response.
type poll struct {
	from          *position
	starts        []*position     // of its subscriptions
	prefixes      rpc.Prefixes    // of its subscriptions
	subscriptions []*subscription // they wait for the response
	sentAt        time.Time
	cancel        context.CancelFunc
	isAnswered    bool // the poller has the response
	req           rpc.Poll
	parts         []*rpc.Part // those of req, in the order of from.parts; nil where it has no news

	fetchedAt time.Time
	bytes     int // its memory, roughly
	events    []*fetchedEvent
	refused   []partition.ID          // the primary could not read these
	end       *position               // the end of all logs, or nil if the poll has fallen short of that
	advanced  map[*position]*position // remembers the results of advance
}

// fetchedEvent is an event of a response. The changefeeds that want it share it.
type fetchedEvent struct {
	partition.Event
	part      int           // its index in a position
	seq       partition.Seq // of its entry, or of a later one
	fetchedAt time.Time
}

func (e *fetchedEvent) bytes() int {
	return len(e.Item.Key) + len(e.Item.Record.Value) + merge.ItemBytes
}

// at returns the event with what is left of its TTL. Some is always left, because 0 would mean no expiry.
func (e *fetchedEvent) at(now time.Time) partition.Event {
	aged := e.Event
	if aged.Item.TTL > 0 {
		aged.Item.TTL = max(aged.Item.TTL-now.Sub(e.fetchedAt), time.Millisecond)
	}
	return aged
}

// newPoll returns a poll that does not wait. It takes ownership of subscriptions.
func (p *poller) newPoll(from *position, subscriptions []*subscription) *poll {
	// They keep their order from one live poll to the next, so this is cheap.
	slices.SortFunc(subscriptions, func(a, b *subscription) int { return bytes.Compare(a.changefeed.prefix, b.changefeed.prefix) })
	var prefixes rpc.Prefixes
	for _, s := range subscriptions {
		prefix := s.changefeed.prefix
		prefixes = prefixes.Append(prefix[:min(len(prefix), maxPollPrefixBytes/len(subscriptions))])
	}

	// The responses of all primaries may wait for one slow client. Those that are shared can be larger, and then leave
	// fewer values out.
	routes := p.feed.routes
	shares := max(len(prefixes), len(subscriptions)/4)
	queueBytes := p.feed.r.feedBytes()
	limit := min(shares*queueBytes/len(routes.Peers), queueBytes)

	q := &poll{
		from: from, starts: positionsOf(subscriptions), prefixes: prefixes, subscriptions: subscriptions,
		parts: make([]*rpc.Part, len(p.partitions)),
	}
	q.req = rpc.Poll{Version: routes.Version, Prefix: prefixes.Common(), Bytes: limit, Parts: make([]rpc.Part, 0, len(p.partitions))}
	if routes.Level >= partition.SharedPollLevel {
		q.req.Prefixes = prefixes
		q.req.KnownClosed = from.closed
	}

	for i, id := range p.partitions {
		if from.needs(i) {
			q.req.Parts = append(q.req.Parts, rpc.Part{Partition: id, At: from.parts[i].cursor})
			q.parts[i] = &q.req.Parts[len(q.req.Parts)-1]
		}
	}
	return q
}

// call sends the poll, and does all that needs no lock with its response.
func (q *poll) call(ctx context.Context, r *Router, routes *Routes) {
	ctx, cancel := context.WithTimeout(ctx, rpc.PollTimeout+r.cfg.Timeout)
	defer cancel()
	err := r.call(rpc.NewCaller(ctx), routes, q.req.Parts[0].Partition, &q.req)
	if err == nil && q.req.SetUnknown {
		q.req.Prefixes = q.prefixes
		err = r.call(rpc.NewCaller(ctx), routes, q.req.Parts[0].Partition, &q.req)
	}
	q.readResponse(err, routes.Cluster)
}

func (q *poll) readResponse(err error, cluster partition.ClusterID) {
	for i := range q.req.Parts {
		if err != nil || q.req.Parts[i].State == rpc.Refused {
			q.refused = append(q.refused, q.req.Parts[i].Partition)
		}
	}
	if err != nil {
		clear(q.parts)
	}

	q.fetchedAt = time.Now()
	isComplete := q.req.Closed > 0
	for i, part := range q.parts {
		isComplete = isComplete && part != nil && part.State == rpc.Complete
		if part != nil {
			q.appendEvents(i, cluster)
		}
	}
	for i := range q.req.Parts {
		q.req.Parts[i].Changes = nil // they would pin the response
	}
	q.bytes = q.estimateBytes()

	q.advanced = make(map[*position]*position)
	if isComplete {
		q.end = q.advance(q.from)
	}
}

func (q *poll) estimateBytes() int {
	size := len(q.parts) * (partBytes + len(q.starts)*partPositionBytes)
	for _, prefix := range q.prefixes {
		size += prefixBytes + len(prefix)
	}
	for _, e := range q.events {
		size += e.bytes()
	}
	return size
}

// appendEvents appends the events for one partition of the response.
func (q *poll) appendEvents(i int, cluster partition.ClusterID) {
	part := q.parts[i]
	if part.State == rpc.Truncated {
		reset := partition.Event{Kind: partition.EventReset, Partition: part.Partition, Checkpoint: partition.Checkpoint{Cluster: cluster}}
		q.events = append(q.events, &fetchedEvent{Event: reset, part: i})
		return
	}

	for _, change := range part.Changes {
		e := partition.Event{Kind: partition.EventPut, Partition: part.Partition, Item: change.Listed}
		if change.Deleted {
			e.Kind = partition.EventDelete
		}

		// Without a copy, one small event in a slow client's queue would pin the whole response.
		e.Item.Key = bytes.Clone(e.Item.Key)
		e.Item.Record.Value = bytes.Clone(e.Item.Record.Value)
		q.events = append(q.events, &fetchedEvent{Event: e, part: i, seq: cmp.Or(change.Seq, part.At.Entry.Seq), fetchedAt: q.fetchedAt})
	}
}

// deliver passes the response to its subscriptions.
func (q *poll) deliver(wasLive bool) {
	// Those that were ahead of the poll queue up first. If it has not reached them, the next one starts where they are.
	var atStart []*subscription
	for _, s := range q.subscriptions {
		if s.at == q.from {
			atStart = append(atStart, s)
		} else {
			s.receive(q, wasLive)
		}
	}
	for _, s := range atStart {
		s.receive(q, wasLive)
	}
	q.subscriptions = nil
}

// isFull reports whether the response has some changes, and had no room for the others.
func (q *poll) isFull() bool {
	return len(q.events) > 0 && slices.ContainsFunc(q.req.Parts, func(p rpc.Part) bool { return p.State == rpc.Partial })
}

// continues reports whether the response for a partition goes on from a position. The primary has checked only that
// the poll's own cursor is in its log. A later one is there too if the response reaches it within its term.
func (q *poll) continues(at *position, i int) bool {
	part := q.parts[i]
	if part == nil {
		return false
	}

	start := q.from.parts[i].cursor
	own := at.parts[i].cursor
	if own == start || failpoint.On(failpoint.ShareWithGap) {
		return true
	}

	isReached := isAtOrBefore(start, own) && isAtOrBefore(own, part.At)
	return isReached && own.Entry.Term == part.At.Entry.Term && part.State != rpc.Truncated
}

// appendEventsFor appends the events that are news to a subscription.
func (q *poll) appendEventsFor(list []*fetchedEvent, s *subscription) []*fetchedEvent {
	for _, e := range q.events {
		isNews := e.Kind == partition.EventReset ||
			(bytes.HasPrefix(e.Item.Key, s.changefeed.prefix) && e.seq > s.at.parts[e.part].cursor.Entry.Seq)
		if isNews && q.continues(s.at, e.part) {
			list = append(list, e)
		}
	}
	return list
}

// advance returns a subscription's position after it has taken its events. All that reach the end get q.end itself.
func (q *poll) advance(at *position) *position {
	next := q.advanced[at]
	if next != nil {
		return next
	}

	parts := slices.Clone(at.parts)
	reachesEnd := q.end != nil
	for i, part := range q.parts {
		if !q.continues(at, i) {
			reachesEnd = false
			continue
		}

		parts[i].cursor = part.At
		if part.State == rpc.Complete || part.State == rpc.Truncated {
			parts[i].closed = max(parts[i].closed, q.req.Closed)
		}
	}

	next = q.end
	if !reachesEnd {
		next = newPosition(parts)
	}
	q.advanced[at] = next
	return next
}
