package router

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// afterEntry returns a position in one partition.
func afterEntry(term partition.Term, seq partition.Seq) *position {
	cursor := rpc.Cursor{Kind: rpc.AfterEntry, Entry: partition.EntryID{Term: term, Seq: seq}}
	return newPosition([]partPosition{{cursor: cursor, closed: 1}})
}

// subscriptionAt returns a subscription of a poller that sends nothing.
func subscriptionAt(at *position) *subscription {
	routes := &Routes{Map: &partition.Map{Level: partition.NewestLevel, Peers: make([]partition.Peer, 1)}}
	r := new(Router)
	p := &poller{feed: &sharedFeed{r: r, routes: routes}, partitions: []partition.ID{0}}
	return &subscription{changefeed: &changefeed{r: r, closed: 1}, poller: p, at: at}
}

// respond gives s the response to a live poll, with a change for each sequence.
func (s *subscription) respond(from, to *position, state rpc.PartState, item partition.Listed, seqs ...partition.Seq) {
	q := s.poller.newPoll(from, []*subscription{s})
	q.req.Closed = 2
	part := &q.req.Parts[0]
	part.State = state
	part.At = to.parts[0].cursor
	for _, seq := range seqs {
		part.Changes = append(part.Changes, rpc.Change{Listed: item, Seq: seq})
	}

	q.readResponse(nil, 1)
	s.poller.live = nil
	s.receive(q, true)
}

func (s *subscription) expect(t *testing.T, want string) {
	t.Helper()
	var seqs []partition.Seq // 0 is a reset
	for _, e := range s.changefeed.queue {
		seqs = append(seqs, e.seq)
	}
	state := "behind"
	if len(s.poller.live) > 0 {
		state = "live"
	}
	if len(s.changefeed.parked) > 0 {
		state = "parked"
	}

	got := fmt.Sprintf("%v cursor %d closed %d %s", seqs, s.at.parts[0].cursor.Entry.Seq, s.at.closed, state)
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSubscriptionReceivesOnlyEventsThatFollowItsCursorWithoutGap(t *testing.T) {
	for name, c := range map[string]struct {
		own, to *position
		state   rpc.PartState
		want    string
	}{
		"at the start":          {afterEntry(1, 10), afterEntry(2, 20), rpc.Complete, "[12 16] cursor 20 closed 2 live"},
		"ahead":                 {afterEntry(1, 12), afterEntry(1, 20), rpc.Complete, "[16] cursor 20 closed 2 live"},
		"before the start":      {afterEntry(1, 9), afterEntry(1, 20), rpc.Complete, "[] cursor 9 closed 1 behind"},
		"partial":               {afterEntry(1, 12), afterEntry(1, 16), rpc.Partial, "[16] cursor 16 closed 1 parked"},
		"beyond a partial":      {afterEntry(1, 18), afterEntry(1, 16), rpc.Partial, "[] cursor 18 closed 1 behind"},
		"beyond the end":        {afterEntry(1, 30), afterEntry(1, 20), rpc.Complete, "[] cursor 30 closed 1 behind"},
		"perhaps rolled back":   {afterEntry(1, 14), afterEntry(2, 20), rpc.Complete, "[] cursor 14 closed 1 behind"},
		"truncated":             {afterEntry(1, 10), afterEntry(1, 20), rpc.Truncated, "[0] cursor 20 closed 2 parked"},
		"truncated for another": {afterEntry(1, 18), afterEntry(1, 20), rpc.Truncated, "[] cursor 18 closed 1 behind"},
	} {
		t.Run(name, func(t *testing.T) {
			s := subscriptionAt(c.own)
			s.respond(afterEntry(1, 10), c.to, c.state, partition.Listed{}, 12, 16)
			s.expect(t, c.want)
		})
	}
}

func TestSubscriptionPausesWhenQueueIsFullOrValueIsOmitted(t *testing.T) {
	large := partition.Listed{Record: partition.Record{Value: make([]byte, changefeedBufferBytes)}}
	for _, item := range []partition.Listed{large, {LeftOut: true}} {
		s := subscriptionAt(afterEntry(1, 10))
		s.respond(s.at, afterEntry(1, 11), rpc.Complete, item, 11)
		s.expect(t, "[11] cursor 11 closed 2 parked")
	}
}

func TestSubscriptionWithFullQueueAdvancesOnlyOnEmptyResponses(t *testing.T) {
	s := subscriptionAt(afterEntry(1, 10))
	s.changefeed.unsentBytes = changefeedBufferBytes

	s.respond(s.at, afterEntry(1, 20), rpc.Complete, partition.Listed{})
	s.expect(t, "[] cursor 20 closed 2 live")

	s.respond(s.at, afterEntry(1, 30), rpc.Complete, partition.Listed{}, 25)
	s.expect(t, "[] cursor 20 closed 2 parked")
}

func TestPollForManyLongPrefixesFitsMessageSizeLimit(t *testing.T) {
	var all []*subscription
	for i := range 1000 {
		s := subscriptionAt(afterEntry(1, 10))
		s.changefeed.prefix = fmt.Appendf(nil, "%d/%s", i, bytes.Repeat([]byte("x"), 4000))
		all = append(all, s)
	}

	q := all[0].poller.newPoll(all[0].at, all)

	head, rest := rpc.EncodeRequest(&q.req)
	if size := len(head) + len(rest); size > partition.Small.MaxBody() {
		t.Errorf("the poll has %d bytes", size)
	}
	for _, s := range all {
		if !q.req.Wants(s.changefeed.prefix) {
			t.Fatalf("the poll lacks %.10s", s.changefeed.prefix)
		}
	}
}

func TestEventTTLDecreasesWhileQueued(t *testing.T) {
	e := fetchedEvent{Item: partition.Listed{TTL: time.Minute}}
	for waited, want := range map[time.Duration]time.Duration{20 * time.Second: 40 * time.Second, time.Hour: time.Millisecond} {
		if got := e.at(e.fetchedAt.Add(waited)).Item.TTL; got != want {
			t.Errorf("after %v the TTL is %v, want %v", waited, got, want)
		}
	}
}

// A poller must back off even before its sharedFeed has adopted a new map. Otherwise it would retry a dead primary in a
// busy loop.
func TestPollerBacksOffWhileSharedFeedHasOldMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := New(t.Context(), Config{})
		feed := &sharedFeed{r: r, ctx: t.Context(), routes: r.Routes()}
		r.Adopt(new(partition.Map), true)
		start := time.Now()

		newPoller(feed, 1, nil).pause()
		feed.wg.Wait()

		if paused := time.Since(start); paused < minBackoff {
			t.Errorf("it paused for %v", paused)
		}
	})
}
